package config_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/config"
)

func withIAM(kafka, source string) string {
	return fmt.Sprintf("kafka: {brokers: [b:9098], %s}\npipelines: [{name: shop, source: {%s}, tables: [{match: shop.products}]}]\n", kafka, source)
}

func TestParse_AWSRegionAppliesToKafkaAndSources(t *testing.T) {
	c := mustParse(t, withIAM("aws_iam_region: eu-west-1, config: {client.id: x}", "postgres: {url: 'postgres://cdc@db/shop', aws_iam_region: us-gov-west-1}"))
	expect(t, "token", c.Kafka.Token != nil, true)
	for name, want := range map[string]string{"security.protocol": "SASL_SSL", "sasl.mechanism": "OAUTHBEARER", "client.id": "x"} {
		expect(t, name, c.Kafka.Properties[name], want)
	}
	expect(t, "postgres", c.Pipelines[0].Postgres.AWSRegion, "us-gov-west-1")
	c = mustParse(t, withIAM("config: {}", "mariadb: {url: 'mysql://cdc@db/?tls=required', aws_iam_region: cn-north-1}"))
	expect(t, "token", c.Kafka.Token == nil, true)
	expect(t, "mariadb", c.Pipelines[0].MySQL.AWSRegion, "cn-north-1")
}

func TestParse_IAMConflictsWithOtherCredentials(t *testing.T) {
	const iam, postgres = "aws_iam_region: eu-west-1", "postgres: {url: 'postgres://cdc@db/shop'}"
	for file, want := range map[string]string{
		withIAM("aws_iam_region: true", postgres):                                "such as eu-west-1",
		withIAM(iam+", config: {sasl.mechanisms: PLAIN}", postgres):              "sasl.mechanism must be OAUTHBEARER",
		withIAM(iam+", config: {security.protocol: SSL}", postgres):              "security.protocol must be SASL_SSL",
		withIAM(iam, "postgres: {url: 'postgres://cdc:x@db/shop', "+iam+"}"):     "both a password and aws_iam_region",
		withIAM(iam, "mysql: {url: 'mysql://cdc@db/', password: x, "+iam+"}"):    "both a password and aws_iam_region",
		withIAM(iam, "mysql: {url: 'mysql://cdc@db/', aws_iam_region: Ireland}"): "such as eu-west-1",
	} {
		if _, err := config.Parse("kafkasync.yaml", []byte(file), env()); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want %q", file, err, want)
		}
	}
}
