package server

import (
	"strings"
	"testing"
)

// An IAM token is sent as a cleartext password.
func TestConfig_IAMRequiresTLS(t *testing.T) {
	for query, ok := range map[string]bool{
		"tls=required": true, "tls=verify-full": true, "": false, "tls=preferred": false, "tls=disabled": false,
	} {
		_, err := Config{Flavour: MySQL, URL: "mysql://cdc@db/?" + query, ServerID: 1, AWSRegion: "eu-west-1"}.parseAddress()
		if (err == nil) != ok || err != nil && !strings.Contains(err.Error(), "needs TLS") {
			t.Errorf("%q: got %v, want accepted: %t", query, err, ok)
		}
	}
}
