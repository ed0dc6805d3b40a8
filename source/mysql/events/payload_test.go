package events

import (
	"bytes"
	"slices"
	"testing"

	"github.com/go-mysql-org/go-mysql/replication"
)

func TestOpenPayload_DecompressesTransactionWrittenAtHighestZstdLevel(t *testing.T) {
	inner := newEvent(t, replication.XID_EVENT, make([]byte, 8)).Raw
	frame := []byte{
		0x28, 0xb5, 0x2f, 0xfd, // zstd
		0, // no content size, no checksum
		// A window of 2^(10+17) bytes, that of level 22.
		17 << 3,
		byte(1 | len(inner)<<3), byte(len(inner) >> 5), 0, // the last block, not compressed
	}
	const noFields = 0
	e := newEvent(t, replication.TRANSACTION_PAYLOAD_EVENT, slices.Concat([]byte{noFields}, frame, inner))

	p, err := OpenPayload(e)
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()

	got, err := p.Peek()
	if err != nil || got == nil || !bytes.Equal(got.Raw, inner) {
		t.Fatalf("got %+v and the error %v, want the event inside", got, err)
	}

	p.ConsumePeekedEvent()
	if got, err := p.Peek(); got != nil || err != nil {
		t.Errorf("got %+v and the error %v after the last event, want the end", got, err)
	}
}
