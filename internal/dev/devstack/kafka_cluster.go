package devstack

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// KafkaCluster is three brokers with three replicas of each partition. Clients and replication
// reach each broker through a Proxy.
type KafkaCluster struct {
	Nodes []*Kafka // each is also a controller, so one at a time may be down

	plain, secure []*Proxy
}

// KafkaUser is the user name and the password for SASL/PLAIN on KafkaCluster.SecureBrokers.
const KafkaUser = "kafkasync"

// StartKafkaCluster starts a cluster, which runs until Close. It ignores cfg.Dir and cfg.Fronts.
func StartKafkaCluster(ctx context.Context, cfg KafkaConfig) (*KafkaCluster, error) {
	c := &KafkaCluster{}
	if err := c.start(ctx, cfg); err != nil {
		return nil, errors.Join(fmt.Errorf("starting a Kafka cluster: %w", err), c.Close())
	}
	return c, nil
}

func (c *KafkaCluster) start(ctx context.Context, cfg KafkaConfig) error {
	certs, err := newCAAndServerCert("kafka", []string{"127.0.0.1"})
	if err != nil {
		return err
	}

	var voters []string
	for i := range 3 {
		if err := c.addNode(ctx, cfg, certs); err != nil {
			return err
		}
		voters = append(voters, fmt.Sprintf("%d@%s", i+1, loopbackHostPort(c.Nodes[i].controller)))
	}

	id := randomKafkaUUID()
	errs := make([]error, len(c.Nodes))
	var all sync.WaitGroup
	for i, k := range c.Nodes {
		k.cfg.Settings["controller.quorum.voters"] = strings.Join(voters, ",")
		all.Go(func() {
			errs[i] = cmp.Or(k.configure(), k.formatStorage(ctx, id, i+1))
			if errs[i] == nil {
				errs[i] = k.Start(ctx)
			}
		})
	}
	all.Wait()
	return errors.Join(errs...)
}

func (c *KafkaCluster) addNode(ctx context.Context, cfg KafkaConfig, certs certificates) error {
	libs, err := kafkaJarsDir()
	if err != nil {
		return err
	}
	k, err := newKafka(ctx, libs, KafkaConfig{Heap: cfg.Heap, Java: cfg.Java})
	if err != nil {
		return err
	}
	c.Nodes = append(c.Nodes, k)

	var plainPort, securePort int
	for _, port := range []*int{&k.port, &k.controller, &plainPort, &securePort} {
		if *port, err = findAndReservePort(ctx); err != nil {
			return err
		}
	}

	plain, err := StartProxy(ctx, loopbackHostPort(plainPort), 0)
	if err != nil {
		return err
	}
	c.plain = append(c.plain, plain)

	secure, err := StartProxy(ctx, loopbackHostPort(securePort), 0)
	if err != nil {
		return err
	}
	c.secure = append(c.secure, secure)

	const listeners = "PLAINTEXT://%s,PROXIED://%s,SECURE://%s"
	const login = "org.apache.kafka.common.security.plain.PlainLoginModule required user_%s=%[1]q;"
	controller := ",CONTROLLER://" + loopbackHostPort(k.controller)
	k.cfg.Settings = map[string]string{
		"node.id":                          strconv.Itoa(len(c.Nodes)),
		"listeners":                        fmt.Sprintf(listeners, k.Brokers(), plain.target, secure.target) + controller,
		"advertised.listeners":             fmt.Sprintf(listeners, k.Brokers(), plain.Addr(), secure.Addr()),
		"listener.security.protocol.map":   "PLAINTEXT:PLAINTEXT,PROXIED:PLAINTEXT,SECURE:SASL_SSL,CONTROLLER:PLAINTEXT",
		"inter.broker.listener.name":       "PROXIED",
		"default.replication.factor":       "3",
		"offsets.topic.replication.factor": "3",
		"min.insync.replicas":              "2",
		"ssl.keystore.type":                "PEM",
		"ssl.keystore.location":            k.filePath("keystore.pem"),
		"sasl.enabled.mechanisms":          "PLAIN",

		"listener.name.secure.plain.sasl.jaas.config": fmt.Sprintf(login, KafkaUser),
	}
	maps.Copy(k.cfg.Settings, cfg.Settings)

	return k.writeCertificates(certs)
}

// Brokers returns the plaintext addresses, separated by commas.
func (c *KafkaCluster) Brokers() string { return joinAddrs(c.plain) }

// SecureBrokers returns the addresses for SASL_SSL, separated by commas.
func (c *KafkaCluster) SecureBrokers() string { return joinAddrs(c.secure) }

func joinAddrs(proxies []*Proxy) string {
	return strings.Join(slicesx.Map(proxies, (*Proxy).Addr), ",")
}

// CA returns the path of the CA certificate for SecureBrokers.
func (c *KafkaCluster) CA() string { return c.Nodes[0].filePath(caCertFile) }

// SetRoundTrip sets the round-trip time to each broker, which is 0 at first.
func (c *KafkaCluster) SetRoundTrip(d time.Duration) {
	for i := range c.plain {
		c.plain[i].SetRoundTrip(d)
		c.secure[i].SetRoundTrip(d)
	}
}

// Close kills the brokers and removes their directories.
func (c *KafkaCluster) Close() (err error) {
	for _, k := range c.Nodes {
		err = errors.Join(err, k.Close())
	}
	for _, p := range append(c.plain, c.secure...) {
		err = errors.Join(err, p.Close())
	}
	return err
}
