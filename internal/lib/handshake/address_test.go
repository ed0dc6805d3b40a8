package handshake

import "testing"

func TestIsLoopback_AcceptsOnlyLoopback(t *testing.T) {
	for address, want := range map[string]bool{
		"localhost:1": true, "127.0.0.2:1": true, "[::1]:1": true, "10.0.0.1:1": false,
		"node.example:1": false, "localhost.example:1": false, "nonsense": false,
	} {
		if got := IsLoopback(address); got != want {
			t.Errorf("%s: got %t, want %t", address, got, want)
		}
	}
}
