package kafka_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devaws"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/lib/awsiam"
	"github.com/kafkasync/kafkasync/sink/kafka"
	"github.com/kafkasync/kafkasync/sink/sinktest"
)

// msk returns an account, and the settings for a cluster that requires its IAM tokens. The tokens
// are signed for region.
func msk(t *testing.T, lifetime time.Duration, region string) (*devaws.Account, kafka.Config) {
	t.Helper()
	account := devaws.NewAccount(t, lifetime)
	account.Setenv(t)
	cluster, cfg := fake(t, kfake.SeedTopics(1, "products"))
	devaws.RequireOAuthBearerTokens(cluster, account.VerifyKafkaToken)
	cfg.Properties = map[string]string{"security.protocol": "SASL_PLAINTEXT"}
	if err := cfg.UseIAM(region, awsiam.New(region).KafkaToken); err != nil {
		t.Fatal(err)
	}
	return account, cfg
}

func TestIAM_SinkKeepsPublishingAfterCredentialsRotate(t *testing.T) {
	tier.Set(t, tier.Integration)
	const lifetime = 1500 * time.Millisecond
	account, cfg := msk(t, lifetime, devaws.Region)
	s := open(t, cfg, kafka.Options{})
	use := func() { // the producer and the admin client
		t.Helper()
		if err := s.Publish(t.Context(), sinktest.Messages("products", 1, 1)); err != nil {
			t.Fatal(err)
		}
		if _, err := sinktest.PrepareDelayedTopic(t.Context(), s, "products", time.Second); err != nil {
			t.Fatal(err)
		}
	}
	use()
	first := account.CountUsedAccessKeys()
	<-time.After(lifetime)
	for until := time.Now().Add(time.Minute); account.CountUsedAccessKeys() == first; use() {
		if time.Now().After(until) {
			t.Fatalf("no client has logged in with new credentials; refused: %v", account.SignatureErrors())
		}
	}
	use()
}

func TestIAM_FailureIsExplained(t *testing.T) {
	for name, c := range map[string]struct {
		region string
		down   bool
		want   string
	}{
		"no credentials": {devaws.Region, true, "no AWS credentials are available"},
		"wrong region":   {"us-east-1", false, "check kafka.aws_iam_region"},
	} {
		t.Run(name, func(t *testing.T) {
			account, cfg := msk(t, time.Hour, c.region)
			account.SetCredentialsEndpointDown(c.down)
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			notified, returned := publishing(t, ctx, cfg, "products")
			for until := time.Now().Add(time.Minute); ; { // after the first second the cause may not be known yet
				reason := next(t, notified, "a word about the login")
				if strings.Contains(reason.Error(), c.want) {
					break
				}
				if time.Now().After(until) {
					t.Fatalf("got %v, want %q", reason, c.want)
				}
			}
			if account.SetCredentialsEndpointDown(false); !c.down {
				cancel()
			}
			if err := next(t, returned, "Publish"); c.down && err != nil {
				t.Errorf("got %v once there are credentials, want the message published", err)
			}
		})
	}
}
