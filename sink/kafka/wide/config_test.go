package wide

import (
	"crypto/tls"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

func translate(text string) (*Config, error) {
	given := map[string]string{}
	for pair := range strings.FieldsSeq(text) {
		name, value, _ := strings.Cut(pair, "=")
		given[name] = value
	}
	return Translate([]string{"127.0.0.1:9092"}, given, nil)
}

func TestTranslate_RefusesWhatItCannotMatch(t *testing.T) {
	for text, want := range map[string]string{
		"ssl.crl.location=revoked.pem":                     "ssl.crl.location",
		"ssl.keystore.password=hunter2":                    "ssl.keystore.password",
		"enable.ssl.certificate.verification=false":        "verification: false",
		"ssl.endpoint.identification.algorithm=none":       "algorithm: none",
		"ssl.ca.location=missing.pem":                      "reading ssl.ca.location",
		"ssl.ca.location=" + os.DevNull:                    "no certificate",
		"ssl.key.pem=hunter2":                              "client certificate",
		"compression.type=lz4 compression.codec=gzip":      "contradict",
		"batch.size=100":                                   "batches of less",
		"security.protocol=sasl_ssl sasl.password=hunter2": "sasl.mechanism",
	} {
		_, err := translate("security.protocol=ssl " + text)
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: got %v, want %q and no secret", text, err, want)
		}
	}
}

func TestTranslate_OverridesDefaultsOfFranzGo(t *testing.T) {
	cfg, err := translate("message.max.bytes=500000 request.timeout.ms=60000 linger.ms=20 " +
		"session.timeout.ms=30000 security.protocol=SSL")
	if err != nil {
		t.Fatal(err)
	}

	client, err := kgo.NewClient(cfg.options...) // it connects only for a request
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()

	for option, want := range map[string]any{
		"ClientID":                       "kafkasync",
		"BrokerMaxWriteBytes":            int32(500000),
		"ProducerBatchMaxBytes":          int32(500000),
		"RequiredAcks":                   kgo.AllISRAcks(),
		"ProduceRequestTimeout":          time.Minute,
		"ConnIdleTimeout":                3 * time.Minute,
		"StopProducerOnDataLossDetected": true,
	} {
		if got := client.OptValue(option); got != want {
			t.Errorf("%s: got %v, want %v", option, got, want)
		}
	}

	untrusted := httptest.NewTLSServer(http.NotFoundHandler())
	defer untrusted.Close()
	dialer := tls.Dialer{Config: client.OptValue(kgo.DialTLSConfig).(*tls.Config)}
	if _, err := dialer.DialContext(t.Context(), "tcp", untrusted.Listener.Addr().String()); err == nil {
		t.Error("got a connection to a server with an unknown CA, want an error")
	}
}
