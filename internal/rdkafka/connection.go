package rdkafka

import (
	"cmp"
	"strings"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync"
)

// Client is what a Fault says about a client that no broker serves.
type Client struct {
	Brokers    []string
	Properties map[string]string
	// What the settings are called where they can be corrected, such as kafka.brokers and "under kafka.config".
	BrokersKey, PropertiesPlace string
}

// Defaults returns the properties with which every client begins. Those of the user replace them.
func Defaults(clientID string) map[string]string {
	return map[string]string{
		"client.id": clientID,
		// The default, 10 s, would prolong every outage of Kafka by up to that time.
		"reconnect.backoff.max.ms": "1000",
		// A broker that loses power does not close its connections. Only after this time librdkafka gives one up, and asks for new leaders.
		"socket.timeout.ms": "15000",
		// Load balancers forget idle connections without a word, that of Azure after four minutes.
		"connections.max.idle.ms": "180000",
		// Brokers close idle connections; that needs no log line.
		"log.connection.close": "false",
		// Nothing here needs the telemetry that brokers can ask for, and librdkafka logs a line about it at each start.
		"enable.metrics.push": "false",
	}
}

// Command returns how the command line of one of Kafka's tools begins, such as kafka-topics.sh. Where clients need TLS or a login, the tool
// needs them too, or it waits for a minute and fails.
func Command(tool string, brokers []string, properties map[string]string) string {
	line := tool + " --bootstrap-server " + strings.Join(brokers, ",")
	if protocol := properties["security.protocol"]; protocol != "" && !strings.EqualFold(protocol, "plaintext") {
		line += " --command-config client.properties"
	}
	return line
}

// iamMarker is the value of sasl.oauthbearer.config by which advice recognizes a login with AWS IAM. librdkafka only passes it on.
const iamMarker = "aws-iam"

// IAMProperties returns the properties for a login to Amazon MSK with IAM tokens.
func IAMProperties() map[string]string {
	return map[string]string{"security.protocol": "SASL_SSL", "sasl.mechanism": "OAUTHBEARER", "sasl.oauthbearer.config": iamMarker}
}

func usesIAM(properties map[string]string) bool {
	return properties["sasl.oauthbearer.config"] == iamMarker
}

// Grant returns the command that gives the client's user the rights, such as "--topic products --operation Read".
func Grant(brokers []string, properties map[string]string, rights string) string {
	if usesIAM(properties) { // Kafka's ACLs do not apply to IAM identities
		return "in the IAM policy, allow the kafka-cluster actions that correspond to " + rights
	}
	user := cmp.Or(properties["sasl.username"], "PRINCIPAL")
	return Command("kafka-acls.sh", brokers, properties) + " --add --allow-principal 'User:" + user + "' " + rights
}

// Fault returns a Fault of class Wait for an error that says why no broker serves the client; nil for any other error.
func (c Client) Fault(err error) *kafkasync.Fault {
	fault := &kafkasync.Fault{Class: kafkasync.Wait, Err: err}
	switch {
	case isTokenMissing(err):
		fault.What = "no OAuth or IAM token is available to authenticate to Kafka at " + strings.Join(c.Brokers, ",")
		fault.Fix = "give the process access to its AWS credentials or OAuth token provider; no restart is needed"
		fault.Unreachable = true // another process has credentials of its own
	case IsLoginRefused(err) && strings.Contains(err.Error(), "Cannot change principals"):
		fault.What = "Kafka at " + strings.Join(c.Brokers, ",") + " closed a connection, because the renewed token names another principal"
		fault.Fix = "wait: the client reconnects. EKS Pod Identity changes the session name at each renewal; " +
			"to avoid that, set AWS_PROFILE to a profile that assumes a second role with a fixed role_session_name"
	case IsLoginRefused(err) && usesIAM(c.Properties):
		fault.What = "Kafka at " + strings.Join(c.Brokers, ",") + " rejects the credentials"
		fault.Fix = "allow kafka-cluster:Connect in the IAM policy, use the IAM port in the broker addresses, and check kafka.aws_iam_region"
	case IsLoginRefused(err):
		fault.What = "Kafka at " + strings.Join(c.Brokers, ",") + " rejects the credentials"
		fault.Fix = "correct the sasl.* properties " + c.PropertiesPlace + ", and restart the process: the password is read only at startup"
	case IsCode(err, ck.ErrSsl):
		fault.What = "the TLS connection to Kafka at " + strings.Join(c.Brokers, ",") + " failed"
		fault.Fix = "correct the ssl.* properties and security.protocol " + c.PropertiesPlace
		fault.Unreachable = true // another process has a certificate of its own
	case IsUnreachable(err), IsCode(err, ck.ErrTimedOutQueue):
		return c.Unreachable(err)
	default:
		return nil
	}
	return fault
}

// Unreachable returns the Fault for a client that gets no answer.
func (c Client) Unreachable(err error) *kafkasync.Fault {
	fix := "start Kafka, correct " + c.BrokersKey + ", or allow the connection through the firewall"
	if strings.Contains(strings.ToLower(c.Properties["security.protocol"]), "ssl") {
		// In TLS 1.3 a broker refuses a certificate after the handshake, which librdkafka reports as a lost connection.
		fix += "; if Kafka rejects the client certificate, correct the ssl.* properties " + c.PropertiesPlace
	}
	return &kafkasync.Fault{Class: kafkasync.Wait, What: "Kafka at " + strings.Join(c.Brokers, ",") + " is unreachable", Err: err, Fix: fix, Unreachable: true}
}
