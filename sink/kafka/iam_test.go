package kafka_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devaws"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/lib/awsiam"
	"github.com/kafkasync/kafkasync/sink/kafka"
	"github.com/kafkasync/kafkasync/sink/sinktest"
)

// startMSK returns an account, and the settings for a cluster that requires its IAM tokens. The
// tokens are signed for region.
func startMSK(t *testing.T, lifetime time.Duration, region string) (*devaws.Account, kafka.Config) {
	t.Helper()
	account := devaws.NewAccount(t, lifetime)
	account.Setenv(t)
	cluster, cfg := startFake(t, kfake.SeedTopics(1, "products"))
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
	account, cfg := startMSK(t, lifetime, devaws.Region)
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
	expired := time.Now().Add(lifetime)

	devtest.Eventually(t, time.Minute, func() string {
		if time.Now().Before(expired) {
			return "got valid first credentials, want them expired"
		}

		use()
		if account.CountUsedAccessKeys() == first {
			return fmt.Sprintf("got no login with new credentials, want one; refused: %v", account.SignatureErrors())
		}
		return ""
	})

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
			account, cfg := startMSK(t, time.Hour, c.region)
			account.SetCredentialsEndpointDown(c.down)

			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			notified, returned := startPublish(t, ctx, cfg, "products")
			for until := time.Now().Add(time.Minute); ; { // after the first second the cause may not be known yet
				reason := receive(t, notified, "a notification about the login")
				if strings.Contains(reason.Error(), c.want) {
					break
				}
				if time.Now().After(until) {
					t.Fatalf("got %v, want %q", reason, c.want)
				}
			}

			account.SetCredentialsEndpointDown(false)
			if !c.down {
				cancel()
			}
			if err := receive(t, returned, "Publish"); c.down && err != nil {
				t.Errorf("got %v once there are credentials, want the message published", err)
			}
		})
	}
}
