package program

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
)

// Token is the API token of the measured nodes, which commands such as a backfill require.
const Token = "bench"

// LongDelay is so long that no delay message is sent during a run. The instant messages still carry
// the usual delay header.
const LongDelay = 6 * time.Hour

// Embedded is the value of Config.Kafka for the broker inside the node.
const Embedded = "embedded"

// Keys is a mapping of the config file, with the keys of the manual.
type Keys = map[string]any

// Config is a config file with one pipeline. An empty field leaves its key out, which an earlier
// kafkasync may not know.
type Config struct {
	Name     string `json:"name"`
	Kafka    any    `json:"kafka"`
	Registry Keys   `json:"registry,omitempty"`
	Stores   []Keys `json:"stores,omitempty"`

	Pipeline Keys     `json:"-"` // its name defaults to Name
	Nodes    []string `json:"-"` // the IDs of a cluster's nodes; none for a single node
	Token    string   `json:"-"`
}

// NoReplicas is a file beside each config file, for the key "settings" of an OpenSearch target.
const NoReplicas = "settings.json"

// Kafkasync is kafkasync with a config file. Its processes are nodes and store processes.
type Kafkasync struct {
	Program

	config    Config
	addresses []string // the first is that of the first node's HTTP server
}

// NewKafkasync gives the nodes free addresses, and writes the config file.
func NewKafkasync(ctx context.Context, binary, parent string, c Config) (*Kafkasync, error) {
	// Each node has an HTTP address, and in a cluster a Raft address too.
	addresses := make([]string, max(1, 2*len(c.Nodes)))
	for i := range addresses {
		var err error
		if addresses[i], err = devstack.FreeAddress(ctx); err != nil {
			return nil, err
		}
	}

	p, err := New(binary, parent, map[string]string{NoReplicas: `{"settings": {"number_of_replicas": 0}}`})
	if err != nil {
		return nil, err
	}

	k := &Kafkasync{*p, c, addresses}
	return k, k.RewriteConfig()
}

// RewriteConfig writes the config file, with any changes to the Keys in its Config.
func (k *Kafkasync) RewriteConfig() error {
	text, err := k.config.encode(k.addresses)
	if err != nil {
		return fmt.Errorf("encoding the config file: %w", err)
	}
	return os.WriteFile(filepath.Join(k.dir, "kafkasync.yaml"), text, 0o600)
}

// Address returns that of the first node's HTTP server.
func (k *Kafkasync) Address() string { return k.addresses[0] }

// encode returns the config file as JSON, which is also YAML.
func (c Config) encode(addresses []string) ([]byte, error) {
	pipeline := Keys{"name": c.Name}
	maps.Copy(pipeline, c.Pipeline)

	var file struct {
		Config

		HTTP struct {
			Listen string `json:"listen,omitempty"`
			Token  string `json:"token,omitempty"`
		} `json:"http,omitzero"`
		Cluster struct {
			Nodes []Keys `json:"nodes"`
		} `json:"cluster,omitzero"`
		Pipelines []Keys `json:"pipelines"`
	}
	file.Config = c
	file.HTTP.Token = c.Token
	file.Pipelines = []Keys{pipeline}

	if len(c.Nodes) == 0 {
		file.HTTP.Listen = addresses[0]
	}
	for i, id := range c.Nodes {
		file.Cluster.Nodes = append(file.Cluster.Nodes, Keys{"id": id, "http": addresses[2*i], "raft": addresses[2*i+1]})
	}
	return json.MarshalIndent(file, "", "  ")
}
