package dburl

import (
	"errors"
	"regexp"
	"slices"
	"strings"
)

// A password with an unescaped delimiter ends early, and its rest reads as a host, a database or a
// parameter. Errors name those, and the server logs them, so such a URL is refused without quoting.

var errExtraAt = errors.New("has an extra @ or a space: if the password contains @, /, ? or a space, move it to the password key")

var (
	parameterName = regexp.MustCompile(`^[a-zA-Z][a-zA-Z_-]*$`)
	// tlsWords matches a folded name that consists only of the words of drivers' TLS parameters.
	tlsWords = regexp.MustCompile(`^(ssl|tls|ca|certs?|certificate|key|store|trust|client|server|path|dir|url|type|password|` +
		`identity|ciphers?|suites|crl|protocols?|version|min|max|enabled|disable|host|name|verifier|verification|reqs)+$`)
	// strayPassword matches a password parameter after a wrong delimiter.
	strayPassword = regexp.MustCompile(`(?i)[?&;]password=`)
)

// CheckPassword returns an error if another part of the URL may hold a part of the password.
// Validate includes this check.
func (u URL) CheckPassword() error {
	delimiters := "@/"
	if u.Kind != Postgres {
		delimiters = "@/?"
	}
	if strings.ContainsAny(u.user+u.password, delimiters) {
		return errExtraAt
	}

	parts := []string{Unescape(u.user), Unescape(u.Get("user")), u.password, Unescape(u.Hosts()), u.Database()}
	if slices.ContainsFunc(parts, strayPassword.MatchString) {
		return errors.New("has a password parameter in the wrong place: the parameters follow /DATABASE?, with an & between them")
	}
	return nil
}

// mayBePartOfPassword reports whether params[i] follows a password parameter, or precedes an @ that
// may be the end of the credentials.
func mayBePartOfPassword(params []Param, i int) bool {
	hasPassword := func(p Param) bool {
		return strings.HasSuffix(fold(p.Name), "password") || strayPassword.MatchString(Unescape(p.Value))
	}
	hasAt := func(p Param) bool { return strings.Contains(p.Name+p.Value, "@") }

	return slices.ContainsFunc(params[:i], hasPassword) || slices.ContainsFunc(params[i:], hasAt)
}

// mayName reports whether an error may name params[i], which is unknown.
func mayName(params []Param, i int) bool {
	name := params[i].Name
	isTLS := aboutTLS.MatchString(name) && tlsWords.MatchString(fold(name))

	return parameterName.MatchString(name) && (isTLS || !mayBePartOfPassword(params, i))
}

// unknownParamError refuses params[i], and recommends the supported parameters.
func unknownParamError(params []Param, i int, supported string) error {
	advice := ": the supported parameters are " + supported
	if mayName(params, i) {
		return errors.New("has the unknown parameter " + params[i].Name + advice)
	}

	return errors.New("has an unknown parameter" + advice + "; if the password contains & or ?, move it to the password key")
}
