package devstack

import (
	"context"
	"crypto/rand"
	_ "embed"
	"encoding/base64"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// KafkaConfig holds the settings of a Kafka.
type KafkaConfig struct {
	// Dir is a permanent directory whose data a new server reuses, or "" for a temporary one that
	// Close removes.
	Dir string

	Settings map[string]string // written to server.properties; they override our defaults
	Heap     string            // the JVM's -Xmx; default 512m
	Java     []string          // JVM options; the default favors a quick start

	// Fronts lists the addresses of proxies in front of the broker. When a client connects through
	// a proxy, the broker advertises only that proxy's address.
	Fronts []string
}

// Kafka is a single Apache Kafka node that is both broker and controller. Its methods are safe for
// concurrent use, so that a test can kill the server while other code uses it.
type Kafka struct {
	*serverInstance

	cfg  KafkaConfig
	libs string

	port             int
	controller       int
	proxyTargetPorts []int // for each proxy in cfg.Fronts, the broker port that it must connect to
}

//go:embed kafka.log4j2.properties
var kafkaLogging []byte

// StartKafka starts a server and returns once it answers a request for its
// metadata. ctx limits only the start; the server then runs until Close.
func StartKafka(ctx context.Context, cfg KafkaConfig) (*Kafka, error) {
	if !kafkaInstalled() {
		return nil, errors.New("this machine has no Apache Kafka: devstack.Install was not called")
	}

	libs, err := kafkaJarsDir()
	if err != nil {
		return nil, err
	}
	return startKafka(ctx, libs, cfg)
}

func startKafka(ctx context.Context, libs string, cfg KafkaConfig) (*Kafka, error) {
	k, err := newKafka(ctx, libs, cfg)
	if err != nil {
		return nil, err
	}
	if err := k.configureAndStartOnFreePorts(ctx); err != nil {
		return nil, errors.Join(err, k.Close())
	}
	return k, nil
}

func newKafka(ctx context.Context, libs string, cfg KafkaConfig) (*Kafka, error) {
	if cfg.Heap == "" {
		cfg.Heap = "512m"
	}
	if cfg.Java == nil {
		cfg.Java = quickStartJVMOptions()
	}

	inst, err := newServerInstance(ctx, "Kafka", cfg.Dir, "KILL")
	if err != nil {
		return nil, err
	}
	return &Kafka{serverInstance: inst, cfg: cfg, libs: libs}, nil
}

// configureAndStartOnFreePorts retries with other ports if another process takes one first.
func (k *Kafka) configureAndStartOnFreePorts(ctx context.Context) error {
	return startWithFreePorts(ctx, 2+len(k.cfg.Fronts), func(ports []int) error {
		k.port = ports[0]
		k.controller = ports[1]
		k.proxyTargetPorts = ports[2:]

		if err := k.configure(); err != nil {
			return err
		}
		if err := k.formatStorage(ctx, randomKafkaUUID(), 1); err != nil {
			return err
		}
		return k.Start(ctx)
	})
}

func (k *Kafka) configure() error {
	if err := os.WriteFile(k.filePath("log4j2.properties"), kafkaLogging, 0o644); err != nil {
		return fmt.Errorf("configuring Kafka: %w", err)
	}

	settings := map[string]string{
		"process.roles":                    "broker,controller",
		"node.id":                          "1",
		"controller.quorum.voters":         "1@" + loopbackHostPort(k.controller),
		"listeners":                        "PLAINTEXT://" + loopbackHostPort(k.port) + ",CONTROLLER://" + loopbackHostPort(k.controller),
		"advertised.listeners":             "PLAINTEXT://" + loopbackHostPort(k.port),
		"controller.listener.names":        "CONTROLLER",
		"log.dirs":                         k.filePath("data"),
		"num.partitions":                   "6",
		"offsets.topic.replication.factor": "1",

		// Kafka's default of 50 partitions takes a second to create.
		"offsets.topic.num.partitions":                     "4",
		"transaction.state.log.replication.factor":         "1",
		"transaction.state.log.min.isr":                    "1",
		"transaction.state.log.num.partitions":             "4",
		"share.coordinator.state.topic.replication.factor": "1",
		"share.coordinator.state.topic.min.isr":            "1",
		"share.coordinator.state.topic.num.partitions":     "4",
		"group.initial.rebalance.delay.ms":                 "0",
		"log.cleaner.dedupe.buffer.size":                   "16777216",
	}
	k.addProxyListeners(settings)
	maps.Copy(settings, k.cfg.Settings)

	var conf strings.Builder
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		fmt.Fprintf(&conf, "%s=%s\n", name, settings[name])
	}
	if err := os.WriteFile(k.filePath("server.properties"), []byte(conf.String()), 0o644); err != nil {
		return fmt.Errorf("configuring Kafka: %w", err)
	}
	return nil
}

// addProxyListeners adds a listener for each proxy address in Fronts, because the server advertises
// one address for each listener.
func (k *Kafka) addProxyListeners(settings map[string]string) {
	if len(k.cfg.Fronts) == 0 {
		return
	}

	listeners := []string{settings["listeners"]}
	advertised := []string{settings["advertised.listeners"]}
	protocols := []string{"PLAINTEXT:PLAINTEXT", "CONTROLLER:PLAINTEXT"}
	for i, front := range k.cfg.Fronts {
		name := fmt.Sprintf("FRONT%d", i)
		listeners = append(listeners, name+"://"+loopbackHostPort(k.proxyTargetPorts[i]))
		advertised = append(advertised, name+"://"+front)
		protocols = append(protocols, name+":PLAINTEXT")
	}

	settings["listeners"] = strings.Join(listeners, ",")
	settings["advertised.listeners"] = strings.Join(advertised, ",")
	settings["listener.security.protocol.map"] = strings.Join(protocols, ",")
}

// formatStorage initializes an empty log directory. Kafka's storage tool takes seconds, and its
// output differs between clusters only in the IDs. So if output from an earlier run is cached,
// formatStorage copies that and writes new IDs. Otherwise it runs the tool.
func (k *Kafka) formatStorage(ctx context.Context, clusterID string, nodeID int) error {
	properties := filepath.Join(k.filePath("data"), "meta.properties")
	if exists(properties) {
		return nil
	}

	first, err := os.ReadFile(filepath.Join(kafkaStartupCacheDir(k.libs), kafkaBootstrap))
	if errors.Is(err, os.ErrNotExist) {
		// Pass --cluster-id=ID as one argument: 1 in 64 IDs starts with "-" and would otherwise be
		// parsed as an option.
		tool := k.javaCommand(append(quickStartJVMOptions(), "kafka.tools.StorageTool")...)
		err = runProgram(ctx, k.dir, append(tool, "format", "--cluster-id="+clusterID, "-c", k.filePath("server.properties"))...)
	} else if err == nil {
		ids := fmt.Sprintf("version=1\nnode.id=%d\ncluster.id=%s\ndirectory.id=%s\n", nodeID, clusterID, randomKafkaUUID())
		err = errors.Join(os.MkdirAll(k.filePath("data"), 0o755),
			os.WriteFile(filepath.Join(k.filePath("data"), kafkaBootstrap), first, 0o644),
			os.WriteFile(properties, []byte(ids), 0o644))
	}

	if err != nil {
		return fmt.Errorf("preparing Kafka's folder: %w", err)
	}
	return nil
}

// randomKafkaUUID returns a random id in the form that Kafka gives to clusters and directories.
func randomKafkaUUID() string {
	var id [16]byte
	_, _ = rand.Read(id[:]) // never fails
	return base64.RawURLEncoding.EncodeToString(id[:])
}

// javaCommand returns the command line that runs a class of Kafka.
func (k *Kafka) javaCommand(args ...string) []string {
	logging := "-Dlog4j2.configurationFile=" + k.filePath("log4j2.properties")
	return append([]string{"java", "-cp", filepath.Join(k.libs, "*"), logging}, args...)
}

// ToolsAsShellFunctions returns bash functions that stand in for the scripts of Kafka's tools.
func (k *Kafka) ToolsAsShellFunctions() (text string) {
	for script, class := range map[string]string{
		"kafka-topics.sh":          "org.apache.kafka.tools.TopicCommand",
		"kafka-consumer-groups.sh": "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand",
	} {
		words := slicesx.Map(k.javaCommand("-XX:TieredStopAtLevel=1", class), quote.Shell)
		text += script + "() { " + strings.Join(words, " ") + " \"$@\"; }\n"
	}
	return text
}

func (k *Kafka) filePath(name string) string { return filepath.Join(k.dir, name) }

// Version returns the server's version of Apache Kafka.
func (k *Kafka) Version() string { return kafkaVersion }

// Brokers returns the address for clients, 127.0.0.1:port; it stays the same after a restart.
func (k *Kafka) Brokers() string { return loopbackHostPort(k.port) }

// BrokerAddrForProxy returns the broker address to which the proxy at proxyAddress must connect. It
// stays the same after a restart.
func (k *Kafka) BrokerAddrForProxy(proxyAddress string) string {
	for i, address := range k.cfg.Fronts {
		if address == proxyAddress {
			return loopbackHostPort(k.proxyTargetPorts[i])
		}
	}
	return ""
}

// quickStartJVMOptions returns the JVM options that make startup cheapest. In a long-running
// broker, they cause long GC pauses and cost more CPU per record.
func quickStartJVMOptions() []string { return []string{"-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"} }

// Start starts the server again after Stop or Kill, on the same port and directory.
func (k *Kafka) Start(ctx context.Context) error {
	options := append([]string{"-Xmx" + k.cfg.Heap}, k.cfg.Java...)
	if classes := filepath.Join(kafkaStartupCacheDir(k.libs), kafkaClasses); exists(classes) {
		options = append(options, "-XX:SharedArchiveFile="+classes)
	}

	proc, err := k.startProcess(command{line: k.javaCommand(append(options, "kafka.Kafka", k.filePath("server.properties"))...)})
	if err != nil {
		return err
	}

	hasStarted := func(context.Context) bool { return strings.Contains(k.Log(), "Kafka Server started") }
	if err := proc.awaitReady(ctx, hasStarted); err != nil {
		return err
	}
	return proc.awaitReady(ctx, k.isReady)
}

func (k *Kafka) isReady(ctx context.Context) bool {
	client, err := kgo.NewClient(kgo.SeedBrokers(k.Brokers()))
	if err != nil {
		return false
	}
	defer client.Close()

	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	return client.Ping(ctx) == nil
}

// Stop shuts the server down cleanly and keeps its directory.
func (k *Kafka) Stop() error { return k.stopProcess(syscall.SIGTERM) }

// Kill ends the server with SIGKILL.
func (k *Kafka) Kill() error { return k.stopProcess(syscall.SIGKILL) }

// Close kills the server and removes its directory, if that is temporary.
func (k *Kafka) Close() error { return k.close(syscall.SIGKILL) }

// writeCertificates writes the broker's keystore, and the CA certificate for its clients.
func (k *Kafka) writeCertificates(c certificates) error {
	return errors.Join(
		os.WriteFile(k.filePath("keystore.pem"), []byte(c.key+c.cert), 0o600),
		os.WriteFile(k.filePath(caCertFile), []byte(c.ca), 0o600),
	)
}
