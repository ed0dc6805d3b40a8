package config

import (
	"cmp"

	"github.com/kafkasync/kafkasync/internal/lib/dburl"
)

// readReplicaURL reads the URL of a source's read replica, and returns it with its password. The
// replica inherits the password and the parameters of the primary, so omitting the TLS parameters
// does not weaken TLS. password is the source's `password` setting.
func (m *yamlMapping) readReplicaURL(primary dburl.URL, password, region, kind string) (readURL, readPassword string) {
	replica, ok := m.readSourceURL("read_url", kind)
	if !ok {
		return "", ""
	}

	if replica.Password() != "" && region != "" {
		t, _ := m.readString("read_url")
		m.r.reportProblem(t.at, "read_url has a password, but "+awsRegionKey+" is set",
			"remove the password: IAM authentication uses a generated token instead")
	}
	return replica.Inherit(primary).Text(), cmp.Or(replica.Password(), password, primary.Password())
}
