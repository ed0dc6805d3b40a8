package devstack

import (
	"context"
	"errors"
	"fmt"
)

// SecureKafka is a broker that enforces ACLs. SecureBrokers accepts SCRAM-SHA-512 over TLS. Brokers
// needs no login, and its clients are super users.
type SecureKafka struct {
	*Kafka
	secure int // the port of SecureBrokers
}

// StartSecureKafka starts a broker with these users, who have no ACLs yet. It runs until Close.
func StartSecureKafka(ctx context.Context, users ...string) (*SecureKafka, error) {
	libs, err := kafkaJarsDir()
	if err != nil {
		return nil, err
	}
	inner, err := newKafka(ctx, libs, KafkaConfig{})
	if err != nil {
		return nil, err
	}

	k := &SecureKafka{Kafka: inner}
	if err := k.start(ctx, users); err != nil {
		return nil, errors.Join(fmt.Errorf("starting Kafka with ACLs: %w", err), k.Close())
	}
	return k, nil
}

func (k *SecureKafka) start(ctx context.Context, users []string) error {
	made, err := newCAAndServerCert("kafka", []string{"127.0.0.1"})
	if err != nil {
		return err
	}
	if err := k.writeCertificates(made); err != nil {
		return err
	}

	if err := startWithFreePorts(ctx, 3, func(ports []int) error {
		k.port = ports[0]
		k.controller = ports[1]
		k.secure = ports[2]
		k.cfg.Settings = k.settings()

		if err := errors.Join(k.configure(), k.formatStorage(ctx, randomKafkaUUID(), 1)); err != nil {
			return err
		}
		return k.Start(ctx)
	}); err != nil {
		return err
	}

	for _, user := range users {
		if err := runProgram(ctx, k.dir, append(k.Tool("kafka.admin.ConfigCommand"), "--bootstrap-server", k.Brokers(), "--alter",
			"--entity-type", "users", "--entity-name", user, "--add-config", "SCRAM-SHA-512=[password="+Password+"]")...); err != nil {
			return err
		}
	}
	return nil
}

func (k *SecureKafka) settings() map[string]string {
	listeners := "PLAINTEXT://" + k.Brokers() + ",SASL_SSL://" + k.SecureBrokers()
	return map[string]string{
		"listeners":                      listeners + ",CONTROLLER://" + loopbackHostPort(k.controller),
		"advertised.listeners":           listeners,
		"listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,SASL_SSL:SASL_SSL,CONTROLLER:PLAINTEXT",
		"auto.create.topics.enable":      "false",
		"authorizer.class.name":          "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
		"super.users":                    "User:ANONYMOUS",
		"ssl.keystore.type":              "PEM",
		"ssl.keystore.location":          k.filePath("keystore.pem"),
		"sasl.enabled.mechanisms":        "SCRAM-SHA-512",

		"listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config": "org.apache.kafka.common.security.scram.ScramLoginModule required;",
	}
}

// SecureBrokers returns the address for SASL_SSL.
func (k *SecureKafka) SecureBrokers() string { return loopbackHostPort(k.secure) }

// CA returns the path of the CA certificate for SecureBrokers.
func (k *SecureKafka) CA() string { return k.filePath(caCertFile) }

// Tool returns the command line of one of Kafka's tools, given its main class.
func (k *SecureKafka) Tool(class string) []string {
	return k.javaCommand(append(quickStartJVMOptions(), class)...)
}
