package embedded

import (
	"crypto/tls"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func open(t *testing.T, dataDir string) *Broker {
	t.Helper()
	b, err := Open(t.Context(), Config{DataDir: dataDir, Retention: time.Hour, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(b.Close)

	if err := b.cluster.CreateTopic("products", 1, nil); err != nil { // fails if the topic has survived
		t.Fatal(err)
	}
	return b
}

func produce(t *testing.T, b *Broker) {
	t.Helper()
	err := b.client.ProduceSync(t.Context(), &kgo.Record{Topic: "products", Value: []byte("1")}).FirstErr()
	if err != nil {
		t.Fatal(err)
	}
}

func TestOpen_StartsEmptyWithNewID(t *testing.T) {
	dataDir, killed := t.TempDir(), t.TempDir()
	first := open(t, dataDir)
	produce(t, first)
	if err := os.CopyFS(killed, os.DirFS(dataDir)); err != nil { // what kill -9 leaves behind
		t.Fatal(err)
	}

	if _, err := FindEndpoint(killed); err == nil || !strings.Contains(err.Error(), "no embedded broker is running") {
		t.Errorf("after a kill: got %v, want an error that no broker is running", err)
	}

	if second := open(t, killed); second.ID == first.ID {
		t.Errorf("got the ID %s twice, want a new one", first.ID)
	}
}

func TestOpen_SecondOpenOfSameDirLeavesFirstBrokerRunning(t *testing.T) {
	dataDir := t.TempDir()
	b := open(t, dataDir)

	_, err := Open(t.Context(), Config{DataDir: dataDir})
	if err == nil || !strings.Contains(err.Error(), "another process") {
		t.Fatalf("got %v, want an error that names another process", err)
	}
	if got, err := FindEndpoint(dataDir); err != nil || got.Brokers[0] != b.Endpoint.Brokers[0] {
		t.Errorf("got %v, %v, want %v", got, err, b.Endpoint)
	}
}

func TestBroker_AcceptsOnlyClientsWithItsOwnCertificate(t *testing.T) {
	dataDir := t.TempDir()
	b := open(t, dataDir)
	if address := b.Endpoint.Brokers[0]; !strings.HasPrefix(address, "127.0.0.1:") {
		t.Fatalf("got the address %s, want loopback", address)
	}

	for _, path := range []string{filepath.Join(dataDir, brokerDir), b.Endpoint.Properties["ssl.key.location"]} {
		if info, err := os.Stat(path); err != nil || info.Mode()&fs.ModePerm&0o077 != 0 {
			t.Errorf("%s: got %v, %v, want it private", path, info, err)
		}
	}

	foreign, err := setUpSelfSignedTLS(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	for name, dial := range map[string]*tls.Config{
		"plaintext":           nil,
		"no certificate":      {InsecureSkipVerify: true},
		"another certificate": {InsecureSkipVerify: true, Certificates: foreign.Certificates},
	} {
		client, err := kgo.NewClient(kgo.SeedBrokers(b.Endpoint.Brokers...),
			kgo.DialTLSConfig(dial), kgo.RequestRetries(0))
		if err != nil {
			t.Fatal(err)
		}
		if err := client.Ping(t.Context()); err == nil {
			t.Errorf("%s: got a response, want a refusal", name)
		}
		client.Close()
	}

	produce(t, b)
}

func TestRun_EndsOnDiskError(t *testing.T) {
	dataDir := t.TempDir()
	b := open(t, dataDir)
	log := filepath.Join(dataDir, brokerDir, runDir, "log")
	if err := os.RemoveAll(log); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(log, nil, 0o600); err != nil {
		t.Fatal(err)
	}

	b.client.Produce(t.Context(), &kgo.Record{Topic: "products", Value: []byte("1")}, nil)
	if err := b.Run(t.Context()); err == nil || !strings.Contains(err.Error(), "not a directory") {
		t.Errorf("got %v, want the disk error", err)
	}
}

func TestBroker_ReportsFatalErrorIfUnconsumedSegmentIsUnreadable(t *testing.T) {
	dataDir := t.TempDir()
	b := open(t, dataDir)
	produce(t, b)

	commit := kmsg.NewPtrOffsetCommitRequest()
	commit.Group, commit.Generation = "store", -1
	commit.Topics = []kmsg.OffsetCommitRequestTopic{{
		Topic: "products", TopicID: b.cluster.TopicInfo("products").TopicID,
		Partitions: []kmsg.OffsetCommitRequestTopicPartition{{LeaderEpoch: -1}},
	}}
	if _, err := commit.RequestWith(t.Context(), b.client); err != nil {
		t.Fatal(err)
	}

	r := newRetention(time.Hour)
	now := time.Now()
	for minute := range 3 {
		if err := b.Err(); err != nil {
			t.Fatalf("got %v while the segment is intact, want nil", err)
		}

		if minute == 2 {
			segments, _ := filepath.Glob(filepath.Join(dataDir, brokerDir, runDir, "log", "*", "products*", "*.dat"))
			if err := os.Truncate(segments[0], 0); err != nil {
				t.Fatal(err)
			}
		}

		if err := b.deleteExpired(t.Context(), r, now.Add(time.Duration(minute)*time.Minute)); err != nil {
			t.Fatal(err)
		}
	}

	if b.Err() == nil {
		t.Error("got no failure, want one for the truncated segment")
	}
}

func TestDeleteExpired_FreesDiskSpace(t *testing.T) {
	dataDir := t.TempDir()
	b := open(t, dataDir)
	produce(t, b)
	r := newRetention(time.Hour)
	now := time.Now()

	for _, step := range []struct {
		after    time.Duration
		segments int
	}{{0, 1}, {59 * time.Minute, 1}, {time.Hour, 0}} {
		if err := b.deleteExpired(t.Context(), r, now.Add(step.after)); err != nil {
			t.Fatal(err)
		}
		got, _ := filepath.Glob(filepath.Join(dataDir, brokerDir, runDir, "log", "*", "products*", "*.dat"))
		if len(got) != step.segments {
			t.Errorf("after %s: got the segments %q, want %d", step.after, got, step.segments)
		}
	}

	produce(t, b)
	if info := b.cluster.PartitionInfo("products", 0); info.LogStartOffset != 1 || info.HighWatermark != 2 {
		t.Errorf("got %+v, want the start 1 and the high watermark 2", info)
	}
}
