package config

import (
	"fmt"
	"log/slog"

	"github.com/kafkasync/kafkasync/internal/lib/human"
)

// String returns the configuration without its secrets. Secrets occur only in nested structs, such
// as c.HTTP and c.Kafka, whose own String methods omit them.
func (c Config) String() string {
	type plain Config
	return fmt.Sprintf("%+v", plain(c))
}

// GoString returns c.String(), so that %#v shows no secrets.
func (c Config) GoString() string { return c.String() }

// LogValue returns c.String(), so that logs show no secrets.
func (c Config) LogValue() slog.Value { return slog.StringValue(c.String()) }

// String returns the settings without the tokens.
func (h HTTP) String() string {
	return fmt.Sprintf("{Listen:%s Token:%s ReadToken:%s TLS:%+v}",
		h.Listen, human.RedactSecret(h.Token), human.RedactSecret(h.ReadToken), h.TLS)
}

// GoString returns h.String(), so that %#v shows no secrets.
func (h HTTP) GoString() string { return h.String() }

// MarshalText returns h.String(), so that encoders write no secrets.
func (h HTTP) MarshalText() ([]byte, error) { return []byte(h.String()), nil }

// LogValue returns h.String(), so that logs show no secrets.
func (h HTTP) LogValue() slog.Value { return slog.StringValue(h.String()) }
