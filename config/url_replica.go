package config

import (
	"cmp"
	"slices"

	"github.com/kafkasync/kafkasync/internal/lib/dburl"
)

// readReplicaURL reads the URL of a source's read replica, and returns it with its password. The
// replica inherits the password and the parameters of the primary, so omitting the TLS parameters
// does not weaken TLS. password is the source's `password` setting.
func (o *yamlMapping) readReplicaURL(primary dburl.URL, password, region, kind string) (readURL, readPassword string) {
	replica, ok := o.readSourceURL("read_url", kind)
	if !ok {
		return "", ""
	}
	if replica.Password() != "" && region != "" {
		t, _ := o.readString("read_url")
		o.r.reportProblem(t.at, "read_url has a password, but "+awsRegionKey+" is set", "remove the password: IAM authentication uses a generated token instead")
	}
	heir := replica
	for _, p := range primary.Params {
		own := []string{"host", "port", "user", "password", "dbname", "target_session_attrs"}
		if !replica.Has(p.Name) && !slices.Contains(own, p.Name) {
			heir.Params = append(heir.Params, p)
		}
	}
	if heir.Validate() != nil { // such as the primary's ssl-ca with tls=required
		heir = replica
	}
	return heir.Text(), cmp.Or(replica.Password(), password, primary.Password())
}
