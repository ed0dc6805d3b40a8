package server

import (
	"strings"
	"testing"
)

// An IAM token is sent as a cleartext password, and is signed for one host.
func TestIAM_NeedsTLSAndSingleHost(t *testing.T) {
	for url, ok := range map[string]bool{
		"db/shop?sslmode=require":      true,
		"db/shop?sslmode=prefer":       false,
		"db/shop?sslmode=allow":        false,
		"db/shop?sslmode=disable":      false,
		"db1,db2/shop?sslmode=require": false,
	} {
		_, err := Settings(Config{URL: "postgres://cdc@" + url, AWSRegion: "eu-west-1"}, "test")
		if (err == nil) != ok || err != nil && !strings.Contains(err.Error(), "needs TLS and a single host") {
			t.Errorf("%s: got %v, want accepted: %t", url, err, ok)
		}
	}
}
