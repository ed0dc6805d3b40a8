package config

import (
	"cmp"
	"fmt"
	"net"
	"regexp"
	"time"
	"unicode/utf8"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/handshake"
)

// Cluster holds the settings of the `cluster` section.
type Cluster struct {
	// Nodes is in config order, and the first node bootstraps the cluster. It is empty for a single
	// node.
	Nodes []Node
	TLS   ClusterTLS // for connections between the nodes
	// how long the followers wait for the leader before an election; default 500ms
	ElectionTimeout time.Duration
}

// Node is one of the nodes that form the cluster.
type Node struct {
	ID         string
	Raft       string // host:port at which the other nodes reach it
	HTTP       string // host:port of its status page and its API
	RaftListen string // host:port to listen on; default: Raft
	HTTPListen string // default: HTTP
}

// ClusterTLS names the files for mutual TLS between the nodes; all are set or none.
type ClusterTLS struct {
	Cert string
	Key  string
	CA   string
}

// The bounds of the election timeout. Below the minimum, followers would mistake a busy leader for
// a dead one.
const (
	minElectionTimeout     = 50 * time.Millisecond
	maxElectionTimeout     = time.Minute
	defaultElectionTimeout = 500 * time.Millisecond
)

var nodeIDs = regexp.MustCompile(`^[A-Za-z0-9_-]{1,40}$`) // an id is also a directory name

const nodesFix = "list the nodes, such as - {id: a, raft: 10.0.0.1:7400, http: 10.0.0.1:7480}, or remove cluster"

func (r *reader) readCluster(o *yamlMapping, c *Config) {
	cluster, ok := o.readSection("cluster")
	if !ok {
		return
	}

	if tls, ok := cluster.readSection("tls"); ok {
		c.Cluster.TLS = ClusterTLS{Cert: tls.readText("cert"), Key: tls.readText("key"), CA: tls.readText("ca")}
	}

	const timeoutFix = "write a duration from 50ms to 1m in whole milliseconds, such as 500ms"
	if d, ok := cluster.readDuration("election_timeout", minElectionTimeout, maxElectionTimeout, timeoutFix); ok {
		c.Cluster.ElectionTimeout = d
	}

	f, ok := cluster.get("nodes")
	if !ok {
		return
	}

	entries, _ := r.readList(f, nodesFix)
	seen := map[string]string{}
	for _, entry := range entries {
		c.Cluster.Nodes = append(c.Cluster.Nodes, r.readNode(entry, len(entries) > 1, seen))
	}
}

// readNode reads one entry of cluster.nodes. To detect duplicates, seen maps the ids and addresses
// of earlier nodes to their config paths.
func (r *reader) readNode(f field, multiNode bool, seen map[string]string) Node {
	n := r.readMapping(f)
	t, hasID := n.readString("id")
	if multiNode {
		n.requireKey("raft", "write the host:port at which the other nodes reach this node, such as raft: 10.0.0.1:7400")
		n.requireKey("http", "write the host:port of the node's status page, such as http: 10.0.0.1:7480")
	}

	var node Node
	if hasID {
		node.ID = t.value
		if !nodeIDs.MatchString(t.value) {
			r.reportProblem(t.at, fmt.Sprintf("the node id %s is invalid", t.quoted), "use 1 to 40 characters from a-z, A-Z, 0-9, _ and -")
		}
		r.checkUnique(t, "id", f.path, seen)
	}

	// readAddresses returns the address under key, and the one that the node listens on.
	readAddresses := func(key, listenKey string) (address, listen string) {
		listen, _ = n.readHostPort(listenKey)
		address, ok := n.readHostPort(key)
		if !ok {
			return "", listen
		}

		t, _ := n.readString(key)
		path := joinKeyPath(f.path, key)
		r.checkUnique(t, "address", path, seen)
		if multiNode && !isDialable(address) {
			r.reportProblem(t.at, fmt.Sprintf("%s is %s, which the other nodes cannot connect to", path, t.quoted),
				"write a host and port that the other nodes can reach; to listen on a different address, set "+listenKey)
		}
		return address, cmp.Or(listen, address)
	}

	node.Raft, node.RaftListen = readAddresses("raft", "raft_listen")
	node.HTTP, node.HTTPListen = readAddresses("http", "http_listen")
	return node
}

// minClusterToken is the length of a random token that cannot be guessed, even by someone who has
// recorded a node's handshake.
const minClusterToken = 16

// checkClusterToken fails if this node's Raft port listens beyond loopback without enough
// protection.
func (c *Config) checkClusterToken() error {
	listen := cmp.Or(c.RaftListen, c.RaftAddress)
	length := utf8.RuneCountInString(c.HTTP.Token)
	switch {
	case c.RaftAddress == "", handshake.IsLoopback(listen):
		return nil
	case length >= minClusterToken, length == 0 && c.Cluster.TLS.Cert != "":
		return nil
	}

	problem := "is not set"
	if length > 0 {
		problem = fmt.Sprintf("has fewer than %d characters", minClusterToken)
	}
	return &kafkasync.Fault{
		Class: kafkasync.Stop,
		What: fmt.Sprintf("node %s listens for other nodes at %s, but http.token, which keeps strangers out, %s",
			c.NodeID, listen, problem),
		Fix: fmt.Sprintf("set http.token to the same random secret of at least %d characters on all nodes and store processes; "+
			"'openssl rand -hex 16' prints one", minClusterToken),
	}
}

// checkUnique reports an id or address that an earlier entry already has.
func (r *reader) checkUnique(t scalarValue, what, path string, seen map[string]string) {
	if other, taken := seen[what+t.value]; taken {
		r.reportProblem(t.at, fmt.Sprintf("%s has the same %s (%s) as %s", path, what, t.quoted, other),
			"use each node id and each address only once")
		return
	}
	seen[what+t.value] = path
}

// isDialable reports whether other machines can use an address: it needs a host, which is not
// 0.0.0.0 or ::, and a port.
func isDialable(address string) bool {
	host, port, err := net.SplitHostPort(address)
	if err != nil || host == "" || port == "0" {
		return false
	}

	ip := net.ParseIP(host)
	return ip == nil || !ip.IsUnspecified()
}
