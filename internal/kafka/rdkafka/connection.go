package rdkafka

import (
	"cmp"
	"errors"
	"strings"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
)

// ClientSettings describes a client's settings, so that connection errors can name the setting to
// correct.
type ClientSettings struct {
	Brokers    []string
	Properties map[string]string
	// BrokersKey and PropertiesPlace say where the settings are in the user's config, such as
	// "kafka.brokers" and "under kafka.config".
	BrokersKey, PropertiesPlace string
}

// DefaultProperties returns the default properties of every client. The user's properties override
// them.
func DefaultProperties(clientID string) map[string]string {
	return map[string]string{
		"client.id": clientID,
		// The default of 10 s would prolong every Kafka outage by up to that time.
		"reconnect.backoff.max.ms": "1000",
		// A broker that loses power does not close its connections. librdkafka drops such a
		// connection, and looks for new leaders, only after this timeout.
		"socket.timeout.ms": "15000",
		// Load balancers silently drop idle connections; Azure's does so after four minutes.
		"connections.max.idle.ms": "180000",
		// Brokers close idle connections; that needs no log line.
		"log.connection.close": "false",
		// kafkasync does not need client telemetry, and librdkafka logs a line about it at every
		// start.
		"enable.metrics.push": "false",
	}
}

// CLICommandPrefix returns the start of a command line for one of Kafka's tools, such as
// kafka-topics.sh. With TLS or SASL it adds --command-config, without which the tool hangs for a
// minute and fails.
func CLICommandPrefix(tool string, brokers []string, properties map[string]string) string {
	line := tool + " " + quote.Flag("--bootstrap-server", strings.Join(brokers, ","))
	if protocol := properties["security.protocol"]; protocol != "" && !strings.EqualFold(protocol, "plaintext") {
		line += " --command-config client.properties"
	}
	return line
}

// iamMarker is a value of sasl.oauthbearer.config that marks AWS IAM authentication, so that error
// messages can give IAM advice. librdkafka only passes it through.
const iamMarker = "aws-iam"

// IAMProperties returns the properties for authenticating to Amazon MSK with IAM tokens.
func IAMProperties() map[string]string {
	return map[string]string{
		"security.protocol":       "SASL_SSL",
		"sasl.mechanism":          "OAUTHBEARER",
		"sasl.oauthbearer.config": iamMarker,
	}
}

func usesIAM(properties map[string]string) bool {
	return properties["sasl.oauthbearer.config"] == iamMarker
}

// FormatACLGrantCommand returns the command that grants ACLs, such as "--topic products --operation
// Read", to the client's principal.
func FormatACLGrantCommand(brokers []string, properties map[string]string, rights string) string {
	if usesIAM(properties) { // Kafka's ACLs do not apply to IAM identities
		return "in the IAM policy, allow the kafka-cluster actions that correspond to " + rights
	}
	user := cmp.Or(properties["sasl.username"], "PRINCIPAL")
	return CLICommandPrefix("kafka-acls.sh", brokers, properties) + " --add --allow-principal " + quote.ShellString("User:"+user) + " " + rights
}

// ExplainConnectionError returns a retryable error (class Wait) with a suggested remedy for a
// connection, TLS or authentication error, and nil for any other error.
func (c ClientSettings) ExplainConnectionError(err error) *kafkasync.Fault {
	kafka := "Kafka at " + strings.Join(c.Brokers, ",")
	fault := &kafkasync.Fault{Class: kafkasync.Wait, Err: err}

	switch {
	case isTokenFailure(err):
		fault.What = "no OAuth or IAM token is available to authenticate to " + kafka
		fault.Fix = "give the process access to its AWS credentials or OAuth token provider; no restart is needed"
		fault.Unreachable = true // another process has its own credentials
	case IsAuthFailure(err) && strings.Contains(err.Error(), "Cannot change principals"):
		fault.What = kafka + " closed a connection, because the renewed token names another principal"
		fault.Fix = "wait: the client reconnects. EKS Pod Identity changes the session name at each renewal; " +
			"to avoid that, set AWS_PROFILE to a profile that assumes a second role with a fixed role_session_name"
	case IsAuthFailure(err) && strings.Contains(err.Error(), "Too many connects"): // aws/aws-msk-iam-auth#28
		fault.What = kafka + " limits the rate of new connections"
		fault.Fix = "wait: the client reconnects. If this recurs, set reconnect.backoff.ms to 1000 " + c.PropertiesPlace +
			", or use a larger MSK broker type"
	case IsAuthFailure(err) && usesIAM(c.Properties):
		fault.Kind = faultkind.KafkaLogin
		fault.What = kafka + " rejects the credentials"
		fault.Fix = "allow kafka-cluster:Connect in the IAM policy, use the IAM port in the broker addresses, and check kafka.aws_iam_region"
	case IsAuthFailure(err):
		fault.Kind = faultkind.KafkaLogin
		fault.What = kafka + " rejects the credentials"
		fault.Fix = "correct the sasl.* properties " + c.PropertiesPlace + ", and restart the process: the password is read only at startup"
	case IsCode(err, ck.ErrSsl):
		fault.What = "the TLS connection to " + kafka + " failed"
		fault.Fix = "correct the ssl.* properties and security.protocol " + c.PropertiesPlace
		if text := err.Error(); strings.Contains(text, "certificate verify failed") { // OpenSSL does not say why
			fault.Fix += ": ssl.ca.location must hold the brokers' CA, and each broker's certificate must list the host name in its address"
		} else if strings.Contains(text, "alert") && strings.Contains(text, "certificate") {
			fault.Fix += ": the brokers require a client certificate that they trust, in ssl.certificate.location and ssl.key.location"
		}
		fault.Unreachable = true // another process has its own certificate
	case IsSlowCoordinator(err):
		fault.What = "the coordinator of a consumer group in " + kafka + " is slow to respond"
		fault.Fix = "wait: a group responds once it has rebalanced; if the problem persists, check the brokers' logs, " +
			"and that every broker is reachable"
	case errors.As(err, new(partitionLeaderError)) && isTimeout(err):
		fault.What = "the leader of a partition in " + kafka + " is slow to respond"
		fault.Fix = "wait: the client retries; if the problem persists, check the brokers' load, and that every broker is reachable"
	case IsUnreachable(err), IsCode(err, ck.ErrTimedOutQueue):
		return c.UnreachableFault(err)
	default:
		return nil
	}
	return fault
}

// UnreachableFault returns the Fault for a client that gets no response.
func (c ClientSettings) UnreachableFault(err error) *kafkasync.Fault {
	fix := "start Kafka, correct " + c.BrokersKey + ", or allow the connection through the firewall"
	if strings.Contains(strings.ToLower(c.Properties["security.protocol"]), "ssl") {
		// In TLS 1.3 a broker rejects a certificate after the handshake, which librdkafka reports
		// as a lost connection.
		fix += "; if Kafka rejects the client certificate, correct the ssl.* properties " + c.PropertiesPlace
	} else if err == nil || !strings.Contains(err.Error(), "Connection refused") {
		fix += "; if the port expects TLS, set security.protocol " + c.PropertiesPlace
	}

	return &kafkasync.Fault{
		Class:       kafkasync.Wait,
		Kind:        faultkind.KafkaUnreachable,
		What:        "Kafka at " + strings.Join(c.Brokers, ",") + " is unreachable",
		Err:         err,
		Fix:         fix,
		Unreachable: true,
	}
}
