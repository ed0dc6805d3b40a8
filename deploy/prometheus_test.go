package deploy_test

import (
	"maps"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/goccy/go-yaml"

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
	cmd := exec.CommandContext(t.Context(), promtool, "test", "rules", filepath.Join(root, tests))
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("promtool: %v\n%s", err, out)
	}

	names := regexp.MustCompile(`(?m)^ +- alert: (\w+)$`).FindAllStringSubmatch(read(t, alerts), -1)
	if len(names) < 5 {
		t.Errorf("got %d alerts, want all", len(names))
	}

	expected := read(t, tests)
	for _, name := range names {
		if !strings.Contains(expected, `{labels: 'ALERTS{alertname="`+name[1]+`"`) {
			t.Errorf("got no test in which %s fires, want one", name[1])
		}
	}
}

// alertRule has the parts of a rule that its section in the manual repeats.
type alertRule struct {
	Alert       string
	For         string
	Labels      struct{ Severity string }
	Annotations struct {
		Runbook string `yaml:"runbook_url"`
	}
}

func TestAlerts_LinkToTheirSectionsInManual(t *testing.T) {
	const page = "docs/operations/alerts.md"

	var file struct{ Groups []struct{ Rules []alertRule } }
	err := yaml.Unmarshal([]byte(read(t, "deploy/prometheus/alerts.yaml")), &file)
	if err != nil || len(file.Groups) == 0 {
		t.Fatalf("got %d groups and %v, want the alerts", len(file.Groups), err)
	}

	sections := map[string]string{}
	for _, section := range strings.Split(read(t, page), "\n### ")[1:] {
		name, text, _ := strings.Cut(section, "\n\n")
		sections[name] = text
	}

	unused := maps.Clone(sections)
	for _, group := range file.Groups {
		for _, rule := range group.Rules {
			link := "https://github.com/kafkasync/kafkasync/blob/main/" + page + "#" + strings.ToLower(rule.Alert)
			if rule.Annotations.Runbook != link {
				t.Errorf("%s: got the link %q, want %s", rule.Alert, rule.Annotations.Runbook, link)
			}

			for _, part := range rule.partsOfSection() {
				if !strings.Contains(strings.ToLower(sections[rule.Alert]), part) {
					t.Errorf("%s: got no section %s with %q", page, rule.Alert, part)
				}
			}
			delete(unused, rule.Alert)
		}
	}

	for name := range unused {
		t.Errorf("%s: got the section %s, which belongs to no alert", page, name)
	}
}

// partsOfSection returns what the rule's section must say, in lower case.
func (r alertRule) partsOfSection() []string {
	when := "at once"
	if r.For != "" {
		when = "after " + r.For
	}
	return []string{"*" + r.Labels.Severity + ", " + when + ".*", "**look at:**", "**fix:**"}
}
