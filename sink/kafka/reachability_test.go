package kafka_test

import (
	"context"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/sink/kafka"
)

// muteAddr accepts connections and sends nothing.
func muteAddr(t *testing.T) string {
	t.Helper()
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })

	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			t.Cleanup(func() { _ = conn.Close() })
		}
	}()
	return l.Addr().String()
}

func TestCheckBrokersReachable_ReportsConnectivity(t *testing.T) {
	_, answers := startFake(t)
	_, refuses := startFake(t, kfake.EnableSASL(), kfake.Superuser("PLAIN", "cdc", "another"))
	silent := muteAddr(t)

	tests := []struct {
		name        string
		cfg         kafka.Config
		limit       time.Duration
		says        string // part of the error; "": Kafka is reached
		unreachable bool
	}{
		{"a broker answers", answers, time.Minute, "", false},
		{
			"nobody listens",
			kafka.Config{Brokers: []string{"127.0.0.1:1"}},
			time.Second,
			"Kafka at 127.0.0.1:1 is unreachable", true,
		},
		{
			"a broker is silent",
			kafka.Config{Brokers: []string{silent}},
			time.Second,
			"Kafka at " + silent + " is unreachable", true,
		},
		{
			"a broker rejects the credentials", withCredentials(refuses), 2 * time.Second,
			"rejects the credentials", false,
		},
		{
			"there are no brokers",
			kafka.Config{},
			time.Second,
			"correct the settings under kafka in the config file", false,
		},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			var err error
			// On a busy machine the limit may pass before a refusal.
			eventually(t, "an answer of the broker", func() bool {
				ctx, cancel := context.WithTimeout(t.Context(), tt.limit)
				defer cancel()
				err = kafka.CheckBrokersReachable(ctx, tt.cfg)
				return tt.unreachable || !kafkasync.Unreachable(err)
			})

			if tt.says == "" {
				if err != nil {
					t.Errorf("got %v, want nil", err)
				}
				return
			}
			if err == nil || !strings.Contains(err.Error(), tt.says) || kafkasync.Unreachable(err) != tt.unreachable {
				t.Errorf("got %v, unreachable %t, want %s, unreachable %t",
					err, kafkasync.Unreachable(err), tt.says, tt.unreachable)
			}
		})
	}
}

// A large cluster has very many topics, and takes longer to list them than an answer may take.
func TestCheckBrokersReachable_DoesNotListTopics(t *testing.T) {
	cluster, cfg := startFake(t, kfake.SeedTopics(1, "of-others"))
	var asked, all atomic.Int32
	cluster.ControlKey(int16(kmsg.Metadata), func(r kmsg.Request) (kmsg.Response, error, bool) {
		cluster.KeepControl()
		asked.Add(1)
		if r.(*kmsg.MetadataRequest).Topics == nil {
			all.Add(1)
		}
		return nil, nil, false
	})

	// Without a deadline, the check waits for only two seconds.
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if err := kafka.CheckBrokersReachable(ctx, cfg); err != nil {
		t.Error(err)
	}
	if err := open(t, cfg, kafka.Options{}).EnsureTopicsExist(t.Context(), nil); err != nil {
		t.Error(err)
	}

	if asked.Load() == 0 || all.Load() > 0 {
		t.Errorf("got %d requests, %d for all topics, want some, and none for all", asked.Load(), all.Load())
	}
}
