package config

import (
	"cmp"
	"fmt"
	"net"
	"regexp"
	"strconv"
	"strings"
	"time"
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

var (
	validNamePattern = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,39}$`)
	nodeIDs          = regexp.MustCompile(`^[A-Za-z0-9_-]{1,40}$`) // an id is also a directory name
)

func validName(s string) bool { return validNamePattern.MatchString(s) }

func validNodeID(s string) bool { return nodeIDs.MatchString(s) }

func (r *reader) readCluster(o *yamlMapping, c *Config) {
	f, ok := o.get("cluster")
	if !ok {
		return
	}
	cluster := r.readMapping(f, "nodes", "tls", "election_timeout")
	r.readClusterTLS(cluster, &c.Cluster.TLS)
	if d, ok := cluster.readDuration("election_timeout", minElectionTimeout, maxElectionTimeout,
		"write a duration from 50ms to 1m in whole milliseconds, such as 500ms"); ok {
		c.Cluster.ElectionTimeout = d
	}
	const fix = "list the nodes, such as - {id: a, raft: 10.0.0.1:7400, http: 10.0.0.1:7480}, or remove cluster"
	f, ok = cluster.requireKey("nodes", fix)
	if !ok {
		return
	}
	entries, _ := r.readList(f, fix)
	seen := map[string]string{}
	for _, entry := range entries {
		c.Cluster.Nodes = append(c.Cluster.Nodes, r.readNode(entry, len(entries) > 1, seen))
	}
}

func (r *reader) readClusterTLS(cluster *yamlMapping, to *ClusterTLS) {
	f, ok := cluster.get("tls")
	if !ok {
		return
	}
	tls := r.readMapping(f, "cert", "key", "ca")
	tls.requireKey("cert", "set the path of the node's certificate")
	tls.requireKey("key", "set the path of the certificate's private key")
	tls.requireKey("ca", "set the path of the CA certificate that signed the certificates of all nodes")
	tls.readStrings(map[string]*string{"cert": &to.Cert, "key": &to.Key, "ca": &to.CA})
}

// readNode reads one entry of cluster.nodes. To detect duplicates, seen maps the ids and addresses
// of earlier nodes to their config paths.
func (r *reader) readNode(f field, multiNode bool, seen map[string]string) Node {
	n := r.readMapping(f, "id", "raft", "http", "raft_listen", "http_listen")
	n.requireKey("id", "name the node, such as id: a")
	if multiNode {
		n.requireKey("raft", "write the host:port at which the other nodes reach this node, such as raft: 10.0.0.1:7400")
		n.requireKey("http", "write the host:port of the node's status page, such as http: 10.0.0.1:7480")
	}
	var node Node
	if t, ok := n.readString("id"); ok {
		node.ID = t.value
		if !validNodeID(t.value) {
			r.reportProblem(t.at, fmt.Sprintf("the node id %s is invalid", t.quoted), "use 1 to 40 characters from a-z, A-Z, 0-9, _ and -")
		}
		r.checkUnique(t, "id", f.path, seen)
	}
	for _, a := range []struct {
		key, listen string
		to, on      *string
	}{{"raft", "raft_listen", &node.Raft, &node.RaftListen}, {"http", "http_listen", &node.HTTP, &node.HTTPListen}} {
		*a.on, _ = n.readHostPort(a.listen)
		address, ok := n.readHostPort(a.key)
		if !ok {
			continue
		}
		*a.to, *a.on = address, cmp.Or(*a.on, address)
		t, _ := n.readString(a.key)
		r.checkUnique(t, "address", joinKeyPath(f.path, a.key), seen)
		if multiNode && !isDialable(address) {
			r.reportProblem(t.at, fmt.Sprintf("%s is %s, which the other nodes cannot connect to", joinKeyPath(f.path, a.key), t.quoted),
				"write a host and port that the other nodes can reach; to listen on a different address, set "+a.listen)
		}
	}
	return node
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

func (o *yamlMapping) readHostPort(key string) (string, bool) {
	t, ok := o.readString(key)
	if !ok {
		return "", false
	}
	if _, ok := hostOfAddress(t.value); !ok {
		fix := "write host:port, such as 127.0.0.1:7480"
		if _, err := strconv.ParseUint(t.value, 10, 16); err == nil && t.plain && strings.HasSuffix(key, "listen") {
			fix = fmt.Sprintf("add a host: 127.0.0.1:%s for local connections only, 0.0.0.0:%[1]s for all interfaces", t.value)
		}
		o.r.reportProblem(t.at, fmt.Sprintf("%s cannot be %s", joinKeyPath(o.path, key), t.addressForErrorMessage()), fix)
		return "", false
	}
	return t.value, true
}

// hostOfAddress returns the host of host:port.
func hostOfAddress(s string) (host string, ok bool) {
	host, port, err := net.SplitHostPort(s)
	if err != nil || strings.ContainsAny(host, "/@ \t\r\n") {
		return "", false
	}
	n, err := strconv.ParseUint(port, 10, 16)
	return host, err == nil && n <= 65535
}

func (r *reader) readHTTP(o *yamlMapping, c *Config) {
	f, ok := o.get("http")
	if !ok {
		return
	}
	h := r.readMapping(f, "listen", "token", "read_token", "tls")
	if address, ok := h.readHostPort("listen"); ok {
		c.HTTP.Listen = address
	}
	h.readStrings(map[string]*string{"token": &c.HTTP.Token, "read_token": &c.HTTP.ReadToken})
	f, ok = h.get("tls")
	if !ok {
		return
	}
	tls := r.readMapping(f, "cert", "key")
	tls.requireKey("cert", "set the path of the server's certificate")
	tls.requireKey("key", "set the path of the certificate's private key")
	tls.readStrings(map[string]*string{"cert": &c.HTTP.TLS.Cert, "key": &c.HTTP.TLS.Key})
}
