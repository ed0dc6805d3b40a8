package config

import (
	"github.com/kafkasync/kafkasync/internal/lib/awsiam"
	"github.com/kafkasync/kafkasync/internal/lib/dburl"
	"github.com/kafkasync/kafkasync/sink/kafka"
)

const awsRegionKey = "aws_iam_region"

// readAWSRegion reads the key that enables AWS IAM authentication. ok is false if the key is
// missing or invalid.
func (m *yamlMapping) readAWSRegion() (t scalarValue, ok bool) {
	t, ok = m.readString(awsRegionKey)
	if ok && !awsiam.IsRegion(t.value) {
		m.reportInvalidValue(awsRegionKey, t, "write the region of the service, such as eu-west-1")
		return t, false
	}
	return t, ok
}

// readRDSRegion returns the region for RDS IAM tokens, or "". password is the source's `password`
// setting.
func (m *yamlMapping) readRDSRegion(db dburl.URL, password string) string {
	t, ok := m.readAWSRegion()
	if ok && (db.Password() != "" || password != "") {
		m.r.reportProblem(t.at, m.path+" has both a password and "+awsRegionKey,
			"remove the password: IAM authentication uses a generated token instead")
	}
	return t.value
}

// readKafkaIAM reads the IAM authentication settings for Amazon MSK. The caller must have set
// c.Properties.
func (m *yamlMapping) readKafkaIAM(c *kafka.Config) {
	t, ok := m.readAWSRegion()
	if !ok {
		return
	}

	if err := c.UseIAM(t.value, awsiam.New(t.value).KafkaToken); err != nil {
		m.r.reportProblem(t.at, "kafka.config conflicts with "+awsRegionKey+": "+err.Error(),
			"remove security.protocol and sasl.* from kafka.config")
	}
}
