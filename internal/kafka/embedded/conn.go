package embedded

import (
	"bytes"
	"encoding/binary"
	"io"
	"net"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// pacedConn hands a client's requests to kfake as batchCount allows. kfake's own hook, ControlKey,
// would retain the last request of every closed connection.
type pacedConn struct {
	net.Conn

	batches *batchCount
	request bytes.Buffer // the part that kfake has not read yet
}

func (c *pacedConn) Read(p []byte) (int, error) {
	if c.request.Len() == 0 {
		const sizeBytes = 4
		if _, err := io.CopyN(&c.request, c.Conn, sizeBytes); err != nil {
			return 0, err
		}
		if _, err := io.CopyN(&c.request, c.Conn, int64(binary.BigEndian.Uint32(c.request.Bytes()))); err != nil {
			return 0, err
		}

		if produce := parseProduce(c.request.Bytes()[sizeBytes:]); produce != nil {
			<-time.After(c.batches.add(produce))
		}
	}

	return c.request.Read(p)
}

// parseProduce returns nil for anything but a valid produce request.
func parseProduce(request []byte) *kmsg.ProduceRequest {
	r := kbin.Reader{Src: request}
	if r.Int16() != kmsg.Produce.Int16() {
		return nil
	}

	produce := &kmsg.ProduceRequest{Version: r.Int16()}
	r.Int32()          // the correlation ID
	r.NullableString() // the client ID
	if produce.IsFlexible() {
		kmsg.SkipTags(&r)
	}

	if produce.ReadFrom(r.Src) != nil {
		return nil
	}
	return produce
}
