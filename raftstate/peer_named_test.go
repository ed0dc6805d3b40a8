package raftstate

import (
	"context"
	"errors"
	"net"
	"slices"
	"testing"
)

// olderNode returns a client whose connections all reach a node of v0.10.0 with the given ID, and
// the kinds of the requests that this node has received. refusal is its answer to an unknown kind.
func olderNode(t *testing.T, id string, refusal error) (*peerClient, *[]requestKind) {
	t.Helper()
	var kinds []requestKind

	serve := func(conn net.Conn) error {
		if _, err := readConnType(conn); err != nil {
			return err
		}
		data, err := readFrame(conn, maxFrame)
		if err != nil {
			return err
		}
		kind := requestKind(data[0])
		kinds = append(kinds, kind)

		answer := encodeAnswer(nil, refusal)
		switch kind {
		case askNodeInfo:
			answer = encodeAnswer(nodeInfo{id: id}.encode(), nil)
		case askMember:
			answer = encodeAnswer([]byte("answer of "+id), nil)
		default:
		}
		_, err = conn.Write(appendFrame(nil, answer))
		return err
	}

	dial := func(context.Context, string) (net.Conn, error) {
		near, far := net.Pipe()
		go func() {
			defer far.Close()
			if err := serve(far); err != nil {
				t.Error(err)
			}
		}()
		return near, nil
	}
	return &peerClient{cfg: Config{Dial: dial}, cluster: func() string { return "C" }}, &kinds
}

func TestCallMember_IdentifiesNodeOfOlderRelease(t *testing.T) {
	refusals := map[string]error{
		"follower": ErrLeadershipLost,
		"leader":   errors.New("this version of kafkasync does not support cluster requests of type 10"),
		"starting": ErrStopped,
	}
	for role, refusal := range refusals {
		t.Run(role, func(t *testing.T) {
			client, kinds := olderNode(t, "b", refusal)

			got, err := client.callMember(t.Context(), Peer{ID: "c", Address: "h:1"}, nil)
			if !errors.As(err, new(*OtherNodeError)) || slices.Contains(*kinds, askMember) {
				t.Errorf("asking c: got %q, %v after the requests %v, want an OtherNodeError and no execution",
					got, err, *kinds)
			}

			got, err = client.callMember(t.Context(), Peer{ID: "b", Address: "h:1"}, nil)
			if string(got) != "answer of b" || err != nil {
				t.Errorf("asking b: got %q, %v, want its answer", got, err)
			}
		})
	}
}
