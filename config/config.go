package config

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/datapath/schema"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/sink/kafka"
	"github.com/kafkasync/kafkasync/source/mysql"
	"github.com/kafkasync/kafkasync/source/postgres"
)

// Config holds the settings of the file, with defaults filled in and references replaced.
type Config struct {
	// prefix of consumer groups and of everything that the program creates; default kafkasync
	Name    string
	DataDir string // Raft log and snapshots, in a subdirectory per node; default ./data

	// NodeID says which node this process is. It defaults to "a" if the file has no "cluster"
	// section. If that section lists one node, it defaults to that node. If the section lists
	// several, NodeID is "" until UseNode chooses one.
	NodeID      string
	RaftAddress string // host:port at which the other nodes reach this one; "" if single-node
	RaftListen  string // host:port at which this node listens for Raft connections
	Cluster     Cluster

	HTTP HTTP

	Kafka kafka.Config
	// Embedded is set by "kafka: embedded". Kafka.Brokers is then empty until the process has
	// started or found the embedded broker.
	Embedded bool
	// BrokerID identifies the embedded broker that this process has started; "" with a real Kafka.
	BrokerID  string
	Ephemeral bool // set by run --ephemeral; has no config key

	Registry  schema.Config // has no URL if no registry is configured
	Pipelines []Pipeline    // at least one
	Stores    []Store
	// StoresProblem holds the errors in the stores section, or nil. If it is set, Stores is empty,
	// but the node still starts.
	StoresProblem error

	Inputs Inputs
}

// HTTP holds the settings of the `http` section.
type HTTP struct {
	Listen    string // host:port; default 127.0.0.1:7480, or the node's http address under cluster
	Token     string // required for write requests; if empty, they are refused
	ReadToken string // required for read requests; if empty, they need no token
	TLS       TLS
}

// TLS names the files of the server's certificate and private key; both are set or neither.
type TLS struct {
	Cert string
	Key  string
}

// Pipeline is one entry of the `pipelines` list.
type Pipeline struct {
	Name     string
	Postgres postgres.Config // has no URL if the source is not Postgres
	// MySQL configures a MySQL or MariaDB source; its Flavour is empty for Postgres. Its ServerID
	// is the replication server id of the cluster's first kafkasync node.
	MySQL mysql.Config

	Encoding route.Encoding
	Backfill Backfill

	// BackgroundShare limits background passes to this fraction of the time, for all stores of the
	// pipeline. Zero turns it off.
	BackgroundShare float64
	// StoreConnections is how many connections each store process may open for loading documents.
	// Zero selects the default.
	StoreConnections int
	// ReplicaLoads is set by "bulk_loads: replica": stores load large batches from the replica.
	ReplicaLoads bool
	// AllReplicaLoads is set by "loads: replica": stores load every batch from the replica. It
	// implies ReplicaLoads.
	AllReplicaLoads bool

	Throttle Throttle
	// RepeatShare is the fraction of one connection's time for rows that keep changing.
	RepeatShare float64

	// ByHand is set by "recover: manual": after losing WAL or binlog, the pipeline waits for an
	// operator to run `kafkasync recover`.
	ByHand bool

	Rules []route.Rule // at least one that is not skipped
}

// maxFileBytes limits the size of the file, so that a wrong path, such as a database's file, is not
// read into memory.
const maxFileBytes = 1 << 20

// Load reads the file at path, with ${NAME} replaced from the environment. Errors in the file's
// contents have the type Problems.
func Load(path string) (*Config, error) { return load(path, path, nil) }

// LoadCopy is like Load, for a copy of the config file. Problems name the original, which is the
// file that the operator edits.
func LoadCopy(path, original string) (*Config, error) { return load(path, original, nil) }

// LoadPart is like Load, but for a command that needs only some keys, such as http.listen or
// pipelines.name, and the keys below them. Any other value is omitted if its ${NAME} or
// ${file:PATH} cannot be expanded. For example, querying a node's status does not need the database
// password.
func LoadPart(path string, keys ...string) (*Config, error) {
	return load(path, path, func(key string) bool {
		return slices.ContainsFunc(keys, func(used string) bool { return key == used || strings.HasPrefix(key, used+".") })
	})
}

func load(path, name string, isNeeded func(key string) bool) (*Config, error) {
	data, err := readFile(path, maxFileBytes)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, fmt.Errorf("reading the config file: there is no file %s: create it with kafkasync init, "+
			"or specify another config file with -c FILE", path)
	case errors.Is(err, fs.ErrPermission):
		return nil, fmt.Errorf("reading the config file: %w: access to the config file is restricted because it may contain a token; %s",
			err, howToGainAccess(path))
	case errors.Is(err, syscall.EISDIR), len(data) > maxFileBytes:
		return nil, fmt.Errorf("reading the config file: %s is a directory, or is larger than 1 MiB", path)
	case err != nil:
		return nil, fmt.Errorf("reading the config file: %w", err)
	}

	r := &reader{file: name, env: os.LookupEnv, isKeyNeeded: isNeeded}
	c, err := r.read(data)
	if err != nil {
		return nil, err
	}

	c.DataDir = placeDataDir(c.DataDir, os.Getenv(VolumeVariable))
	return c, nil
}

// readFile reads up to limit+1 bytes, so that the caller can detect an oversized file. The size
// is not known beforehand: path may be a pipe or a device.
func readFile(path string, limit int64) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }() // only read
	return io.ReadAll(io.LimitReader(f, limit+1))
}

// Parse parses the contents of a config file. file is used only in error messages, and env looks up
// ${NAME} references; ${file:PATH} is read from disk. Any error has the type Problems.
func Parse(file string, data []byte, env func(string) (string, bool)) (*Config, error) {
	r := &reader{file: file, env: env}
	return r.read(data)
}

func (r *reader) read(data []byte) (*Config, error) {
	root, ok := r.parseDocument(data)
	if !ok {
		return nil, r.sortedProblems()
	}

	c := r.readConfig(root)
	if len(r.problems) > 0 {
		return nil, r.sortedProblems()
	}

	c.Inputs = r.inputs
	return c, nil
}

// UseNode selects the cluster node that this process runs as (the --node flag). An empty id selects
// the only node, and is an error if the file lists several.
//
// It fails if strangers could use the node's Raft port.
func (c *Config) UseNode(id string) error {
	if err := c.selectNode(id); err != nil {
		return err
	}
	return c.checkClusterToken()
}

// CheckNodes returns an error if UseNode would fail for any node of the cluster.
func (c *Config) CheckNodes() error {
	for _, n := range c.Cluster.Nodes {
		if err := new(*c).UseNode(n.ID); err != nil {
			return err
		}
	}
	return nil
}

func (c *Config) selectNode(id string) error {
	listed := c.Cluster.Nodes
	if id == "" && len(listed) > 1 {
		return fmt.Errorf("choosing a node: the config file lists %s under cluster.nodes: "+
			"specify which node to run with --node or KAFKASYNC_NODE", c.nodeNames())
	}
	if id == "" {
		return nil
	}

	if n := slicesx.Find(listed, func(n Node) bool { return n.ID == id }); n != nil {
		c.applyNodeSettings(*n)
		return nil
	}
	if len(listed) > 0 {
		return fmt.Errorf("choosing node %q: the config file lists only %s under cluster.nodes", id, c.nodeNames())
	}

	if !nodeIDs.MatchString(id) {
		return fmt.Errorf("choosing node %q: a node id must consist of 1 to 40 characters from a-z, A-Z, 0-9, _ and -", id)
	}
	c.NodeID = id
	return nil
}

func (c *Config) applyNodeSettings(n Node) {
	c.NodeID = n.ID
	c.RaftAddress = n.Raft
	c.RaftListen = n.RaftListen
	if n.HTTPListen != "" {
		c.HTTP.Listen = n.HTTPListen
	}
}

// NodeNumber returns the index of this node in the list under cluster.nodes.
func (c *Config) NodeNumber() int {
	return max(0, slices.IndexFunc(c.Cluster.Nodes, func(n Node) bool { return n.ID == c.NodeID }))
}

func (c *Config) nodeNames() string {
	return human.FormatNodeIDs(slicesx.Map(c.Cluster.Nodes, func(n Node) string { return strconv.Quote(n.ID) }))
}

func (r *reader) readConfig(root field) *Config {
	o := r.readMapping(root)
	c := &Config{
		Name:    "kafkasync",
		DataDir: cmp.Or(o.readText("data_dir"), "./data"),
		NodeID:  "a",
		Cluster: Cluster{ElectionTimeout: defaultElectionTimeout},
		HTTP:    HTTP{Listen: "127.0.0.1:7480"},
		Kafka:   kafka.Config{Topics: kafka.Topics{Create: true}},
	}

	if t, ok := o.readString("name"); ok {
		c.Name = t.value
		r.checkName(t)
	}

	o.readHTTP(&c.HTTP)
	r.readCluster(o, c)
	switch len(c.Cluster.Nodes) {
	case 0:
	case 1:
		c.applyNodeSettings(c.Cluster.Nodes[0])
	default:
		c.NodeID = ""
	}

	if !r.readEmbeddedKafka(o, c) {
		r.readKafka(o, &c.Kafka)
	}
	r.readRegistry(o, &c.Registry)

	c.Pipelines = r.readPipelines(o, c)
	r.readStores(o, c)
	r.rejectStoresWithKeyFormat(o, c)
	return c
}

var validName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,39}$`)

// checkName reports whether the name of the installation or of a store is valid.
func (r *reader) checkName(t scalarValue) bool {
	valid := validName.MatchString(t.value)
	if !valid {
		r.reportProblem(t.at, fmt.Sprintf("the name %s is invalid", t.quoted),
			"use 1 to 40 characters from a-z, A-Z, 0-9, ., _ and -, starting with a letter or digit")
	}
	return valid
}
