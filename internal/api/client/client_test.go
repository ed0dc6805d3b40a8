package client

import "testing"

func TestAnAddressToListenOnIsReachable(t *testing.T) {
	for listen, want := range map[string]string{
		"127.0.0.1:7480": "127.0.0.1:7480", ":7480": "127.0.0.1:7480", "0.0.0.0:1": "127.0.0.1:1", "[::]:1": "[::1]:1",
		"node.example:7480": "node.example:7480", "nonsense": "nonsense",
	} {
		if got := reachable(listen); got != want {
			t.Errorf("%s: got %s, want %s", listen, got, want)
		}
	}
}
