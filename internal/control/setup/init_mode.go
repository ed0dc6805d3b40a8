package setup

import (
	"io/fs"
	"regexp"
	"slices"

	"github.com/kafkasync/kafkasync/internal/lib/dburl"
)

var (
	// reference matches a text that is only a ${...} reference.
	reference = regexp.MustCompile(`^\$\{(\w+|file:[^}]*)\}$`)
	// plainAddress matches a URL with only a host, and perhaps the number of a Redis database or
	// the usual path of an embedding provider. Any other path or query can be a key, as a
	// receiver's often is.
	plainAddress = regexp.MustCompile(`^[a-z]+://(\w*:\$\{\w+\}@)?[\w.:\[\]-]+(/[0-9]{0,2}|(/v1|/api)?/embed(dings)?|/v1)?$`)

	plainURLParameter  = regexp.MustCompile(`^(user|host|port|dbname|tls|sslmode|ssl-?(ca|rootcert|cert|key)|channel_binding|connect_timeout)$`)
	plainKafkaProperty = regexp.MustCompile(`^(security\.protocol|sasl\.(mechanisms?|username)|client\.id|ssl\.[a-z.]+\.location)$`)
)

// fileMode returns the config file's permissions. Other users may read the file only if all that
// was copied into it is known to be no secret.
func (d *configDraft) fileMode() fs.FileMode {
	mayBeSecret := func(p property) bool {
		return !plainKafkaProperty.MatchString(p.Key) && !reference.MatchString(p.Value)
	}

	if !reference.MatchString(d.Token) || d.Password != "" && !reference.MatchString(d.Password) ||
		urlMayHoldSecret(d.URL) || slices.ContainsFunc(d.Properties, mayBeSecret) || d.store.mayHoldSecret() {
		return 0o600
	}
	return 0o644
}

// mayHoldSecret reports whether the entry of the store, which may be nil, could have a secret.
func (s *draftStore) mayHoldSecret() bool {
	if s == nil {
		return false
	}

	copiesQuery := s.Query != "" && s.QueryFile == "" // its own file may be private for a reason
	return copiesQuery || urlMayHoldSecret(s.URL) || s.Embed != nil && urlMayHoldSecret(s.Embed.URL)
}

func urlMayHoldSecret(address string) bool {
	if reference.MatchString(address) || plainAddress.MatchString(address) {
		return false
	}

	db, err := dburl.Parse(address)
	if err != nil || db.Password() != "" && !reference.MatchString(db.Password()) {
		return true
	}

	return slices.ContainsFunc(db.Params, func(p dburl.Param) bool {
		return !plainURLParameter.MatchString(p.Name) && !reference.MatchString(p.Value)
	})
}
