package rdkafka_test

import (
	"strings"
	"testing"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

func TestExplainConnectionError_NamesTLSMistake(t *testing.T) {
	for want, err := range map[string]error{
		"host name": ck.NewError(ck.ErrSsl,
			"SSL handshake failed: error:0A000086:SSL routines::certificate verify failed", false),
		"client certificate": ck.NewError(ck.ErrSsl,
			"SSL handshake failed: error:0A000412:SSL routines::sslv3 alert bad certificate", false),
		"expects TLS": ck.NewError(ck.ErrTransport, "Disconnected while requesting ApiVersion", false),
	} {
		if got := (rdkafka.ClientSettings{}).ExplainConnectionError(err).Fix; !strings.Contains(got, want) {
			t.Errorf("%v: got %q, want %q in it", err, got, want)
		}
	}
}
