package events

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"io"
	"strings"
	"testing"

	"github.com/go-mysql-org/go-mysql/replication"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

func newEvent(t *testing.T, kind replication.EventType, body []byte) *Event {
	t.Helper()
	raw := make([]byte, replication.EventHeaderSize, replication.EventHeaderSize+len(body))
	raw[4] = byte(kind)
	binary.LittleEndian.PutUint32(raw[9:], uint32(cap(raw)))

	e, err := New(append(raw, body...))
	if err != nil {
		t.Fatal(err)
	}
	return &e
}

// writePacket writes a packet with an event and its checksum to p, in chunks.
func writePacket(t *testing.T, p *packetReceiver, kind replication.EventType, body []byte, chunk int, damage int) {
	t.Helper()
	raw := newEvent(t, kind, append(body, 0, 0, 0, 0)).Raw
	end := len(raw) - replication.BinlogChecksumLength
	binary.LittleEndian.PutUint32(raw[end:], crc32.ChecksumIEEE(raw[:end]))

	if damage >= 0 {
		raw[damage] ^= 1
	}

	for rest := append([]byte{0}, raw...); len(rest) > 0; rest = rest[min(chunk, len(rest)):] {
		if _, err := p.Write(rest[:min(chunk, len(rest))]); err != nil {
			t.Fatal(err)
		}
	}
}

// unboundedPacket returns a packet that never waits for room.
func unboundedPacket() packetReceiver {
	return packetReceiver{
		reserve: func(int) error { return nil },
		alloc:   NewQueue(0).alloc,
		spill:   func(size int) (*spool, error) { return newSpool("", size) },
	}
}

func TestPacketReceiver_ReassemblesEventOfAnySizeFromPartialWrites(t *testing.T) {
	tier.Set(t, tier.MySQL)
	p := unboundedPacket()
	for _, kind := range []replication.EventType{replication.WRITE_ROWS_EVENTv2, replication.TRANSACTION_PAYLOAD_EVENT} {
		for _, n := range []int{
			0, 1, 100, chunkSize - 30, chunkSize - 23, chunkSize - 22, chunkSize - 21,
			chunkSize - 19, chunkSize, 3*chunkSize - 20, 5 * chunkSize,
		} {
			for _, chunk := range []int{1 << 20, 4099, 7} {
				if n > chunkSize/2 && chunk == 7 && n%chunkSize != 0 {
					continue // too slow
				}

				body := make([]byte, n)
				for i := range body {
					body[i] = byte(i * 7)
				}

				writePacket(t, &p, kind, body, chunk, -1)
				e, err := p.takeEvent(true)
				if err != nil {
					t.Fatalf("%s of %d bytes in chunks of %d: %v", kind, n, chunk, err)
				}

				if e.size() != replication.EventHeaderSize+n {
					t.Errorf("%s of %d bytes in chunks of %d: got the size %d, want %[2]d",
						kind, n, chunk, e.size()-replication.EventHeaderSize)
				}
				got, err := io.ReadAll(io.MultiReader(bytes.NewReader(e.Body()), e.overflow))
				if err != nil || !bytes.Equal(got, body) {
					t.Errorf("%s of %d bytes in chunks of %d: got %d bytes, want those that were sent",
						kind, n, chunk, len(got))
				}
			}
		}

		for _, at := range []int{30, chunkSize + 10, 2*chunkSize - 1} {
			writePacket(t, &p, kind, make([]byte, 2*chunkSize), 4096, at)
			if _, err := p.takeEvent(true); err == nil || !strings.Contains(err.Error(), "checksum") {
				t.Errorf("%s, damaged at %d: got %v, want a checksum error", kind, at, err)
			}
			p = unboundedPacket()
		}
	}
}

func TestPacket_RejectsInvalidEvents(t *testing.T) {
	for name, bytes := range map[string][]byte{
		"a size below that of a header": append(make([]byte, 10), 5, 0, 0, 0, 0, 0, 0, 0, 0, 0),
		"a size beyond what there is":   append(make([]byte, 10), 255, 255, 255, 255, 0, 0, 0, 0, 0, 0),
		"more than its size":            append(make([]byte, 10), 20, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 2, 3),
		"an answer without an end":      append([]byte{255}, make([]byte, maxResponse)...),
	} {
		p := unboundedPacket()
		if _, err := p.Write(bytes); err == nil {
			t.Errorf("%s: got no error, want one", name)
		}
	}

	p := unboundedPacket()
	if _, err := p.Write(append(make([]byte, 10), 40, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1)); err != nil {
		t.Fatal(err)
	}
	if _, err := p.takeEvent(false); err == nil {
		t.Error("an event without its end: got no error, want one")
	}
}
