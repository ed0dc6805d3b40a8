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

// OnBrokerConnect implements kgo.HookBrokerConnect.
func (h *hooks) OnBrokerConnect(_ kgo.BrokerMetadata, _ time.Duration, _ net.Conn, err error) {
	if err != nil && h.connected.Load() {
		h.events.Retrying(convertError(err))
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
