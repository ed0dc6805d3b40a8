package deploy_test

import (
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

func TestAlerts_PassPromtoolTests(t *testing.T) {
	tier.Set(t, tier.Delivery)
	if err := devstack.Install(t.Context(), t.Output(), devstack.ComponentPrometheus); err != nil {
		t.Fatal(err)
	}
	promtool, err := devstack.PrometheusProgramPath("promtool")
	if err != nil {
		t.Fatal(err)
	}
	const alerts, tests = "deploy/prometheus/alerts.yaml", "deploy/prometheus/alerts_test.yaml"
	if out, err := exec.CommandContext(t.Context(), promtool, "test", "rules", filepath.Join(root, tests)).CombinedOutput(); err != nil {
		t.Errorf("promtool: %v\n%s", err, out)
	}
	names := regexp.MustCompile(`(?m)^ +- alert: (\w+)$`).FindAllStringSubmatch(read(t, alerts), -1)
	if len(names) < 5 {
		t.Errorf("got %d alerts, want all", len(names))
	}
	expected := read(t, tests)
	for _, name := range names {
		if !strings.Contains(expected, `{labels: 'ALERTS{alertname="`+name[1]+`"`) {
			t.Errorf("no test expects that %s fires", name[1])
		}
	}
}

func TestAlerts_AreInTheManual(t *testing.T) {
	rules := regexp.MustCompile(`(?m)^ +- alert: (\w+)$`).FindAllString(read(t, "deploy/prometheus/alerts.yaml"), -1)
	entries := regexp.MustCompile("(?m)^\\| \\**`Kafkasync\\w+`").FindAllString(read(t, "docs/reference/metrics.md"), -1)

	name := regexp.MustCompile(`Kafkasync\w+`)
	got, want := name.FindAllString(strings.Join(entries, " "), -1), name.FindAllString(strings.Join(rules, " "), -1)
	slices.Sort(got)
	slices.Sort(want)

	if len(want) == 0 || !slices.Equal(got, want) {
		t.Errorf("got the entries %q, want one for each of the alerts %q", got, want)
	}
}
