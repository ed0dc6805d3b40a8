package wide

import (
	"errors"
	"net"
	"strings"
	"sync/atomic"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

// hooks reports what franz-go handles by retrying or waiting, which no record's outcome shows.
type hooks struct {
	events    Events
	connected atomic.Bool // until then, no record waits for this client
}

// OnBrokerConnect implements kgo.HookBrokerConnect. It makes the kernel discard the connection's
// unsent data when it is closed. That data could otherwise arrive behind the next leader's records.
func (h *hooks) OnBrokerConnect(_ kgo.BrokerMetadata, _ time.Duration, conn net.Conn, err error) {
	if err != nil {
		if h.connected.Load() {
			h.events.Retrying(convertError(err))
		}
		return
	}

	if secure, ok := conn.(interface{ NetConn() net.Conn }); ok {
		conn = secure.NetConn()
	}
	if tcp, ok := conn.(*net.TCPConn); ok {
		_ = tcp.SetLinger(0) // fails only if the connection is closed already
	}
}

// OnBrokerThrottle implements kgo.HookBrokerThrottle.
func (h *hooks) OnBrokerThrottle(_ kgo.BrokerMetadata, pause time.Duration, _ bool) {
	h.events.Throttled(pause)
}

// convertError returns the error that librdkafka reports for the same cause.
func convertError(err error) error {
	if converted, ok := errors.AsType[ck.Error](err); ok {
		return converted
	}

	code := ck.ErrTransport
	if refused, ok := errors.AsType[*kerr.Error](err); ok {
		code = ck.ErrorCode(refused.Code)
	} else if strings.Contains(err.Error(), "tls: ") { // most of its errors have no exported type
		code = ck.ErrSsl
	}
	return ck.NewError(code, err.Error(), false)
}
