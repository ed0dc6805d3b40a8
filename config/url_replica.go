package config

import (
	"cmp"
	"net/url"
	"slices"
	"strings"
)

// readReplicaURL reads the URL of a source's read replica, and returns it with its password. The
// replica inherits the password and the parameters of the primary, so omitting the TLS parameters
// does not weaken TLS. password is the source's `password` setting.
func (o *yamlMapping) readReplicaURL(primary databaseURL, password, region, formatHint string, parse func(string) (databaseURL, string)) (readURL, readPassword string) {
	t, ok := o.readString("read_url")
	if !ok {
		return "", ""
	}
	replica, fault := parse(t.value)
	switch {
	case fault != "":
		o.r.reportProblem(t.at, "the URL "+fault, formatHint)
	case replica.hasPassword && region != "":
		o.r.reportProblem(t.at, "read_url has a password, but "+awsRegionKey+" is set", "remove the password: IAM authentication uses a generated token instead")
	}
	inherited := url.Values{}
	for name, values := range primary.query {
		own := []string{"host", "port", "user", "password", "dbname", "target_session_attrs"}
		if !replica.query.Has(name) && !slices.Contains(own, name) {
			inherited[name] = values
		}
	}
	base, query, _ := strings.Cut(t.value, "?")
	// libpq does not decode + as a space.
	query = strings.Trim(query+"&"+strings.ReplaceAll(inherited.Encode(), "+", "%20"), "&")
	readURL = strings.TrimSuffix(base+"?"+query, "?")
	if _, conflict := parse(readURL); conflict != "" { // such as the primary's ssl-ca with tls=required
		readURL = t.value
	}
	return readURL, cmp.Or(replica.secret, password, primary.secret)
}
