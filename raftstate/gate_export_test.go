package raftstate

import (
	"context"
	"net"
)

// DialRaft opens a Raft connection with the keys of one node to another. It outlasts the caller.
func DialRaft(ctx context.Context, from, to *Node) (net.Conn, error) {
	conn, err := from.caller.dial(ctx, to.address())
	if err != nil {
		return nil, err
	}
	_, err = conn.Write(appendFrame([]byte{forRaft}, raftHandshakeOf(from, to).encode()))
	return conn, err
}

// UnnumberedGreeting returns the bytes with which v0.11.0 began a Raft connection between two
// nodes.
func UnnumberedGreeting(from, to *Node) []byte {
	return appendFrame([]byte{'R', 1}, raftHandshakeOf(from, to).encode())
}

func raftHandshakeOf(from, to *Node) raftHandshake {
	_, incarnation := splitAddress(to.raftAddress())
	return raftHandshake{cluster: from.localClusterID(), incarnation: incarnation, from: string(from.memberID())}
}
