package config

import (
	"regexp"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/dburl"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// Inputs lists what the config file takes from outside itself. It holds names, and no secret.
type Inputs struct {
	Files     []FileInput
	Variables []string // the names in ${NAME}
	// WithLineBreak holds the variables that end a password with a line break. That is almost
	// always a mistake, but a server that was set up from the same secret expects the line break.
	WithLineBreak []string
}

// FileInput is a file that the config file refers to.
type FileInput struct {
	Key  string // such as http.tls.key
	Path string
}

var (
	// pathProperty matches the properties of librdkafka whose value is the path of a file.
	pathProperty = regexp.MustCompile(`^kafka\.config\..*\.(location|file|keytab)$`)
	// databaseURLKey matches the keys whose value is the URL of a database.
	databaseURLKey = regexp.MustCompile(`\.(postgres|mysql|mariadb)\.(read_)?url$`)
)

func (in *Inputs) addFile(key, path string) {
	in.Files = slicesx.AppendNew(in.Files, FileInput{key, path})
}

// addFilesInValue adds the files that the value of a key names.
func (in *Inputs) addFilesInValue(f field, value string) {
	if f.spec.kind == kindPath || pathProperty.MatchString(f.path) {
		in.addFile(f.path, value)
	}
	if !databaseURLKey.MatchString(f.path) {
		return
	}

	db, _ := dburl.Parse(value) // the reader of the key reports an invalid URL
	for _, name := range []string{"sslrootcert", "sslcert", "sslkey", "passfile", "servicefile", "ssl-ca", "ssl-cert", "ssl-key"} {
		if path := dburl.Unescape(db.Get(name)); path != "" {
			in.addFile(f.path, path)
		}
	}
}

func (in *Inputs) addVariable(key, name, value string) {
	in.Variables = slicesx.AppendNew(in.Variables, name)

	isPassword := strings.HasSuffix(key, "password") || strings.HasSuffix(key, "secret")
	if isPassword && strings.TrimRight(value, "\r\n") != value {
		in.WithLineBreak = slicesx.AppendNew(in.WithLineBreak, name)
	}
}
