package e2e_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

func TestStoreProcess_ExitsWhenItsNodeIsKilled(t *testing.T) {
	tier.Set(t, tier.Control)
	t.Parallel()

	url := devtest.Database(t)
	execute(t, url, "CREATE TABLE products (id int PRIMARY KEY)")
	s := newSandbox(t, plainBuild, fmt.Sprintf("brokers: [%s]", devtest.Kafka(t).Brokers()),
		pipelineText("orphan", url, fmt.Sprintf("- {match: public.products, topic: %s}", devtest.Topic(t))))
	redis := devtest.StartDedicatedRedis(t, devstack.RedisConfig{})
	s.write(t, s.text(t)+fmt.Sprintf("stores: [{name: s, table: public.products, redis: {url: %q, prefix: 'p:'}}]\n",
		redis.URL()))

	runs := func() bool {
		all, _ := filepath.Glob("/proc/[0-9]*/cmdline") // the pattern is valid
		return slices.ContainsFunc(all, func(file string) bool {
			line, _ := os.ReadFile(file) // empty once the process has exited
			return strings.Contains(string(line), "--supervised") && strings.Contains(string(line), s.file)
		})
	}

	n := s.start(t)
	s.mustRun(t, "store", "wait", "s")
	if !runs() {
		t.Fatal("got no store process, want one")
	}

	n.kill(t)
	devtest.Until(t, time.Minute, "the store process to exit", func() bool { return !runs() })
}
