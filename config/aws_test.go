package config_test

import (
	"fmt"
	"testing"
)

// withKafkaAndSource returns a file with further keys under kafka, and the given source.
func withKafkaAndSource(kafka, source string) string {
	const file = `kafka: {brokers: [b:9098], %s}
pipelines: [{name: shop, source: {%s}, tables: [{match: shop.products}]}]
`
	return fmt.Sprintf(file, kafka, source)
}

func TestParse_AWSRegionAppliesToKafkaAndSources(t *testing.T) {
	c := mustParse(t, withKafkaAndSource("aws_iam_region: eu-west-1, config: {client.id: x}",
		"postgres: {url: 'postgres://cdc@db/shop', aws_iam_region: us-gov-west-1}"))

	expect(t, "has a token source", c.Kafka.Token != nil, true)
	for name, want := range map[string]string{
		"security.protocol": "SASL_SSL",
		"sasl.mechanism":    "OAUTHBEARER",
		"client.id":         "x",
	} {
		expect(t, name, c.Kafka.Properties[name], want)
	}
	expect(t, "postgres", c.Pipelines[0].Postgres.AWSRegion, "us-gov-west-1")

	c = mustParse(t, withKafkaAndSource("config: {}",
		"mariadb: {url: 'mysql://cdc@db/?tls=required', aws_iam_region: cn-north-1}"))
	expect(t, "has a token source", c.Kafka.Token != nil, false)
	expect(t, "mariadb", c.Pipelines[0].MySQL.AWSRegion, "cn-north-1")
}

func TestParse_IAMConflictsWithOtherCredentials(t *testing.T) {
	const (
		iam      = "aws_iam_region: eu-west-1"
		postgres = "postgres: {url: 'postgres://cdc@db/shop'}"
	)

	for _, tt := range []struct{ kafka, source, want string }{
		{"aws_iam_region: true", postgres, "such as eu-west-1"},
		{iam + ", config: {sasl.mechanisms: PLAIN}", postgres, "sasl.mechanism must be OAUTHBEARER"},
		{iam + ", config: {security.protocol: SSL}", postgres, "security.protocol must be SASL_SSL"},
		{iam, "postgres: {url: 'postgres://cdc:x@db/shop', " + iam + "}", "both a password and aws_iam_region"},
		{iam, "mysql: {url: 'mysql://cdc@db/', password: x, " + iam + "}", "both a password and aws_iam_region"},
		{iam, "mysql: {url: 'mysql://cdc@db/', aws_iam_region: Ireland}", "such as eu-west-1"},
	} {
		file := withKafkaAndSource(tt.kafka, tt.source)
		_, err := parse(file)
		expectError(t, file, err, tt.want)
	}
}
