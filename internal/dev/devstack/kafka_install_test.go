package devstack

import (
	"bytes"
	"testing"
)

func TestJarVersionConstants_MatchMavenPOMs(t *testing.T) {
	for _, tt := range []struct {
		name, version string
		pom           []byte
	}{
		{"kafka.pom.xml", kafkaVersion, kafkaPOM},
		{"debezium.pom.xml", kafkaVersion, debeziumPOM},
		{"debezium.pom.xml", DebeziumVersion + ".Final", debeziumPOM},
	} {
		if n := bytes.Count(tt.pom, []byte("<version>"+tt.version+"</version>")); n != 2 {
			t.Errorf("got %d jars of version %s in %s, want 2", n, tt.version, tt.name)
		}
	}
}
