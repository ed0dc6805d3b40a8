package raftstate

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/kafkasync/kafkasync/internal/lib/format"
	"github.com/kafkasync/kafkasync/internal/lib/handshake"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/internal/lib/textfile"
)

// DefaultElectionTimeout suits a latency of up to about 50 ms between nodes.
const DefaultElectionTimeout = 500 * time.Millisecond

// Each pipeline adds a Raft log entry every 200 ms, so frequent snapshots keep restarts short. The
// log retains two snapshots' worth of entries, so that a node can also start from the older of its
// two snapshots.
const (
	defaultSnapshotThreshold = 4096
	trailingPerSnapshot      = 2
	snapshotInterval         = 2 * time.Minute
)

// defaultDiskTimeout is the default Config.DiskTimeout. It is far longer than a write to a busy
// disk takes. It must not be much longer: a pipeline keeps publishing while Raft commits stall, and
// would run out of reserved message sequence numbers.
const defaultDiskTimeout = 10 * time.Second

// Peer is the ID and advertised address of a node.
type Peer struct {
	ID      string
	Address string
}

// CommandToAddMember returns the CLI command that adds the node to a cluster.
func (p Peer) CommandToAddMember() string {
	return quote.Kafkasync("member add", p.ID, p.Address).WithFlagIf(true, "--yes").String()
}

// Config holds a node's identity, data directory and network settings.
type Config struct {
	// ID names the node within the cluster; it must not change while Dir is kept.
	ID string
	// Dir holds the Raft log and the snapshots. It must not be shared with another node.
	Dir string
	// Address is the host:port advertised to other nodes. It is empty for a single node, which then
	// does not listen.
	Address string
	// Listen is host:port to listen on. Default: Address.
	Listen string
	// Peers are the initial nodes of the cluster, including this one, in the same order on every
	// node. The first bootstraps the cluster. Once Dir holds data, Peers serve only to find the
	// other nodes. An empty list means a single node.
	Peers []Peer
	// Token is the secret that the nodes prove to each other. If it is "" and TLS is nil, every
	// machine that reaches Listen can connect.
	Token string `json:"-"`
	// TLS makes the nodes present certificates as well. Connections are encrypted without it, too.
	TLS *TLS
	// ElectionTimeout is how long a leader may be silent before the other nodes start an election.
	// A leader without a quorum steps down after four fifths of that time. Default 500 ms.
	ElectionTimeout time.Duration
	// SnapshotThreshold is the number of log entries after which the log is replaced by a snapshot.
	// Default 4096.
	SnapshotThreshold uint64
	// Answer handles the requests of AskLeader and AskNode on this node; nil refuses them.
	// It may be called concurrently.
	Answer func(ctx context.Context, payload []byte) ([]byte, error)
	// Migration rewrites the contents of an old state; nil leaves them as they are.
	Migration Migration
	// Logger receives log messages for operators; nil discards them.
	Logger *slog.Logger
	// Observe is called with the latency of each commit. It may be nil.
	Observe func(time.Duration)

	// Dial connects to an address; nil means TCP. Tests use it to partition the network.
	Dial func(ctx context.Context, address string) (net.Conn, error)
	// NewListener listens on an address; nil means TCP. It is for tests on a simulated network,
	// which must also set Dial.
	NewListener func(ctx context.Context, address string) (net.Listener, error)
	// Format is the number that other nodes must have. Default format.Number; tests set another.
	Format int
	// Disk is called before each write to the Raft log, and an error fails the write. Tests use it
	// to inject disk failures.
	Disk func() error
	// DiskTimeout is how long a write to the Raft log may hang before this node stops, so that
	// another node can take over. If the other nodes have no quorum without this one, none could
	// take over, and the write keeps waiting. Default 10 s.
	DiskTimeout time.Duration
}

// validate reports all configuration errors at once.
func (c Config) validate() error {
	var problems []error
	report := func(format string, args ...any) { problems = append(problems, fmt.Errorf(format, args...)) }

	if c.ID == "" {
		report("the node id is required")
	}
	if c.Dir == "" {
		report("the data directory is required")
	}

	if c.ElectionTimeout < 0 || c.ElectionTimeout > 0 && c.ElectionTimeout < 10*time.Millisecond {
		report("the election timeout is %s, but must be at least 10ms", c.ElectionTimeout)
	}
	if strings.Contains(c.ID+c.Address, dataDirIDSeparator) {
		report("node %q at %q: neither the id nor the address may contain %s", c.ID, c.Address, dataDirIDSeparator)
	}

	if len(c.Peers) > 0 && c.Address == "" {
		report("the Raft address is required, so that the other nodes can reach this node")
	}
	if c.TLS != nil && (c.TLS.Cert == "" || c.TLS.Key == "" || c.TLS.CA == "") {
		report("TLS between nodes requires a certificate, its key, and the CA that signs the certificates of all nodes")
	}

	return errors.Join(append(problems, c.validatePeers()...)...)
}

func (c Config) validatePeers() (problems []error) {
	report := func(format string, args ...any) { problems = append(problems, fmt.Errorf(format, args...)) }
	seen := map[string]bool{}
	own := false

	for _, p := range c.Peers {
		if p.ID == "" || p.Address == "" {
			report("node %q at %q: every node needs both an id and an address", p.ID, p.Address)
		}
		if seen[p.ID] || seen["@"+p.Address] {
			report("node %q at %q: its id or address is listed twice", p.ID, p.Address)
		}
		seen[p.ID] = true
		seen["@"+p.Address] = true

		if p.ID == c.ID {
			own = true
			if p.Address != c.Address {
				report("the list of cluster nodes gives node %q the address %q, but the node's own address is %q", p.ID, p.Address, c.Address)
			}
		}
	}

	if len(c.Peers) > 0 && !own {
		report("node %q is missing from the list of cluster nodes", c.ID)
	}
	return problems
}

func (c Config) withDefaults() Config {
	c.ElectionTimeout = cmp.Or(c.ElectionTimeout, DefaultElectionTimeout)
	c.SnapshotThreshold = cmp.Or(c.SnapshotThreshold, defaultSnapshotThreshold)
	c.DiskTimeout = cmp.Or(c.DiskTimeout, defaultDiskTimeout)
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	c.Listen = cmp.Or(c.Listen, c.Address)
	c.Format = cmp.Or(c.Format, format.Number)

	if c.Dial == nil {
		c.Dial = dialTCP
	}
	if c.Disk == nil {
		c.Disk = func() error { return nil }
	}
	if c.Observe == nil {
		c.Observe = func(time.Duration) {}
	}
	return c
}

// isShielded reports whether something other than the token keeps strangers from Listen.
func (c Config) isShielded() bool { return c.TLS != nil || handshake.IsLoopback(c.Listen) }

// raftConfig returns the configuration of the Raft library. Pre-vote stays enabled (the default),
// so a node that cannot win an election does not disrupt the cluster by starting one.
func (c Config) raftConfig(dataDirID string) *raft.Config {
	rc := raft.DefaultConfig()
	rc.LocalID = serverID(c.ID, dataDirID)

	timeout := c.ElectionTimeout
	// Use a longer timeout for a single node. Such a node elects itself at once anyway. With a
	// short timeout, Raft would needlessly wake an idle process to check its leader lease.
	if c.Address == "" {
		timeout *= 10
	}
	rc.HeartbeatTimeout = timeout
	rc.ElectionTimeout = timeout
	rc.LeaderLeaseTimeout = timeout * 4 / 5

	rc.SnapshotThreshold = c.SnapshotThreshold
	rc.TrailingLogs = trailingPerSnapshot * c.SnapshotThreshold
	rc.SnapshotInterval = snapshotInterval

	// A removed node detects its removal in discovery.watchForLeaderLoss, and stops with a Fault
	// that tells the operator what to do.
	rc.ShutdownOnRemove = false
	rc.NoLegacyTelemetry = true
	rc.Logger = newLogAdapter(c.Logger)
	return rc
}

// TLS names the files with which nodes authenticate one another: each presents Cert and accepts
// only certificates that CA has signed. The files are read for every connection, so that new ones
// need no restart.
type TLS struct {
	Cert string
	Key  string
	CA   string
}

// serverConfig returns the settings for an accepted connection, which needs a client certificate.
func (t *TLS) serverConfig() (*tls.Config, error) {
	cfg, err := t.loadConfig()
	if err != nil {
		return nil, err
	}
	cfg.ClientAuth = tls.RequireAndVerifyClientCert
	return cfg, nil
}

// clientConfig returns the settings for a dialed connection. The server's certificate must be valid
// for the host in address.
func (t *TLS) clientConfig(address string) (*tls.Config, error) {
	cfg, err := t.loadConfig()
	if err != nil {
		return nil, err
	}
	if cfg.ServerName, _, err = net.SplitHostPort(address); err != nil {
		return nil, fmt.Errorf("reading the address %q: %w", address, err)
	}
	return cfg, nil
}

func (t *TLS) loadConfig() (*tls.Config, error) {
	pair, err := textfile.ReadKeyPair(t.Cert, t.Key)
	if err != nil {
		return nil, fmt.Errorf("reading the node's certificate: %w", err)
	}

	pem, err := textfile.Read(t.CA)
	if err != nil {
		return nil, fmt.Errorf("reading the certificate authority: %w", err)
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(pem) {
		return nil, fmt.Errorf("reading the certificate authority %s: the file contains no certificate", t.CA)
	}

	return &tls.Config{Certificates: []tls.Certificate{pair}, RootCAs: pool, ClientCAs: pool}, nil
}
