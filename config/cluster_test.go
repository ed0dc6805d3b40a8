package config_test

import (
	"fmt"
	"testing"
)

func TestUseNode_NeedsLongTokenBeyondLoopback(t *testing.T) {
	const (
		short = "0123456789abcde"
		tls   = ", tls: {cert: c.pem, key: c.key, ca: ca.pem}"
	)

	for _, tt := range []struct{ node, tls, token, want string }{
		{node: `raft: "10.0.0.1:7400"`, token: short + "f"},
		{node: `raft: "10.0.0.1:7400"`, token: short, want: "fewer than 16 characters"},
		{node: `raft: "10.0.0.1:7400"`, token: "äöüäöüäö", want: "fewer than 16 characters"},
		{node: `raft: "10.0.0.1:7400"`, want: "is not set"},
		{node: `raft: "10.0.0.1:7400"`, tls: tls},
		{node: `raft: "10.0.0.1:7400"`, tls: tls, token: short, want: "fewer than 16 characters"},
		{node: `raft: "node-a:7400"`, want: "is not set"},
		{node: `raft: "127.0.0.1:7400", raft_listen: ":7400"`, want: "is not set"},
		{node: `raft: "10.0.0.1:7400", raft_listen: "127.0.0.1:7400"`},
		{node: `raft: "localhost:7400"`, token: short},
		{node: `raft: "[::1]:7400"`},
		{node: `http: "10.0.0.1:7480"`},
	} {
		file := minimal + fmt.Sprintf("cluster: {nodes: [{id: a, %s}]%s}\n", tt.node, tt.tls)
		if tt.token != "" {
			file += "http: {token: " + tt.token + "}\n"
		}

		err := mustParse(t, file).UseNode("")
		if tt.want != "" {
			expectError(t, fmt.Sprint(tt), err, tt.want)
		} else if err != nil {
			t.Errorf("%v: got %v, want no error", tt, err)
		}
	}
}
