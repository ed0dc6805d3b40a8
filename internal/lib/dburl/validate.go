package dburl

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"
)

// ErrNoDatabase is the error for a Postgres URL that lacks only the name of the database.
var ErrNoDatabase = errors.New("names no database")

// Validate returns an error unless a source can connect with the URL.
func (u URL) Validate() error {
	for _, part := range []Param{{"user name", u.user}, {"password", u.password}, {"database name", u.database}} {
		if _, err := url.PathUnescape(part.Value); err != nil {
			return errors.New("has an invalid % escape in the " + part.Name)
		}
	}
	for _, p := range u.Params {
		if _, err := url.ParseQuery("p=" + p.Value); err != nil {
			return errors.New("has invalid parameters after the ?")
		}
	}

	if err := u.CheckPassword(); err != nil {
		return err
	}
	if strings.ContainsAny(u.Hosts()+u.Database(), "@ \t\r\n") {
		return errExtraAt
	}

	if u.Kind == Postgres {
		return u.validatePostgres()
	}
	return u.validateMySQL()
}

func (u URL) validatePostgres() error {
	hosts := u.Hosts()
	socket := hosts == "" || strings.HasPrefix(Unescape(hosts), "/")
	switch {
	case !socket && !validHosts(hosts):
		return errors.New("has an invalid host or port")
	case u.user == "" && u.Get("user") == "":
		return errors.New("names no user")
	case u.Database() == "":
		return ErrNoDatabase
	case strings.Contains(u.Database(), "/"):
		return errors.New("has a / in the database name")
	}

	return cmp.Or(
		u.validateMode(),
		u.requireOneOf("target_session_attrs", "target_session_attrs",
			"any", "read-write", "read-only", "primary", "standby", "prefer-standby"))
}

func (u URL) validateMySQL() error {
	mode := Unescape(u.Get("tls"))
	invalidMode := u.validateMode()
	isEmptyOrRepeated := func(p Param) bool { return p.Value == "" || len(without(u.Params, p.Name)) < len(u.Params)-1 }

	switch {
	case strings.Contains(u.Text(), "#"):
		return errors.New("contains a #: if the # is part of the password, move the password to the password key")
	case u.hosts == "":
		return errors.New("names no host")
	case !validHosts(u.hosts):
		return errors.New("has an invalid host or port")
	case u.user == "":
		return errors.New("names no user")
	case strings.Contains(u.database, "/"):
		return errors.New("has a / in the database name")
	case invalidMode != nil:
		return invalidMode
	case slices.ContainsFunc(u.Params, isEmptyOrRepeated):
		return errors.New("has a parameter that is repeated or has no value")
	case u.Has("ssl-ca") && !strings.HasPrefix(mode, "verify-"):
		return errors.New("has an ssl-ca parameter, which has an effect only with tls=verify-full or tls=verify-ca")
	case u.Has("ssl-cert") != u.Has("ssl-key"):
		return errors.New("has only one of ssl-cert and ssl-key, which must be set together")
	case u.Has("ssl-cert") && mode == "disabled":
		return errors.New("has an ssl-cert parameter, which has no effect with tls=disabled")
	}
	return nil
}

func (u URL) validateMode() error {
	if u.Kind == Postgres {
		return u.requireOneOf("sslmode", "sslmode", "disable", "allow", "prefer", "require", "verify-ca", "verify-full")
	}
	return u.requireOneOf("tls", "tls parameter", dialectOf(u.Kind).modes[disabled:]...)
}

// requireOneOf returns an error if any parameter of that name has another value.
func (u URL) requireOneOf(name, label string, values ...string) error {
	isInvalid := func(p Param) bool { return p.Name == name && !slices.Contains(values, Unescape(p.Value)) }
	if !slices.ContainsFunc(u.Params, isInvalid) {
		return nil
	}
	return fmt.Errorf("has an invalid %s: expected one of %s", label, strings.Join(values, ", "))
}

// validHosts reports whether hosts is a comma-separated list of host[:port].
func validHosts(hosts string) bool {
	for host := range strings.SplitSeq(hosts, ",") {
		if !strings.Contains(host, ":") || strings.HasSuffix(host, "]") {
			host += ":1"
		}

		name, port, err := net.SplitHostPort(host)
		n, portErr := strconv.ParseUint(port, 10, 16)
		if err != nil || portErr != nil || n == 0 || name == "" {
			return false
		}
	}
	return true
}
