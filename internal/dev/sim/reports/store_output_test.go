package reports

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"maps"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/sim"
	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source"
)

var update = flag.Bool("update", false, "rewrite the golden files")

// situation is a store with some trouble. Its name is that of the store.
type situation struct {
	name    string
	arrange func(p *sim.ScriptedStore) // gets a store that is loaded and healthy
}

// storeSituations covers the kinds of trouble that change what programs read.
func storeSituations() []situation {
	const doing = "writing to Redis at cache:6379"
	down := &kafkasync.Fault{What: doing, Operation: doing, Cause: "EOF", Err: errors.New("EOF"), Fix: "start Redis"}
	guard := func(kind condition.Kind) condition.Set {
		return condition.Of("", record.NewDeleteGuardError(kind, condition.LossOf(10, 3), "the new index has only 3 documents"))
	}
	warning := kafkasync.Fault{What: "the query reads a view", Risk: "slow updates", Fix: "read the table"}
	missing := record.Finding{Missing: 13, Sampled: 64, Examples: []string{"7"}}

	reporting := func(edit func(*record.Report)) func(*sim.ScriptedStore) {
		return func(p *sim.ScriptedStore) { p.EditReport(edit) }
	}
	reindexing := func(edit func(*record.Report)) func(*sim.ScriptedStore) {
		return func(p *sim.ScriptedStore) {
			p.StartReindex()
			p.EditReport(edit)
		}
	}
	having := func(e record.Event) func(*sim.ScriptedStore) {
		return func(p *sim.ScriptedStore) { p.SendEvents(e) }
	}

	return []situation{
		{"healthy", func(*sim.ScriptedStore) {}},
		{"reindexing", (*sim.ScriptedStore).StartReindex},
		{
			"target-down",
			reporting(func(r *record.Report) {
				r.Conditions = condition.Of("", fmt.Errorf("testing the target: %w", down))
			}),
		},
		{
			"plain-error",
			reporting(func(r *record.Report) { r.Conditions = condition.Of("", errors.New("out of memory")) }),
		},
		{"warning", reporting(func(r *record.Report) {
			r.Conditions = condition.Warnings(condition.QueryWarning, "", warning)
		})},
		{"untracked", func(*sim.ScriptedStore) {}}, // see simulateSituations
		{"handed-over", reporting(func(r *record.Report) {
			r.Reach.HandedOver = true
			r.Conditions = condition.Warnings(condition.HandedOver, "", kafkasync.Fault{What: "process 1 has handed over", Fix: "check it"})
		})},
		{"mismatch", reporting(func(r *record.Report) {
			lacks := &kafkasync.Fault{What: "the target table lacks a column", Fix: "add it"}
			r.Conditions = condition.Of("", condition.Mark(condition.Mismatch, condition.Stale, lacks))
		})},
		{
			"dropped-documents",
			reporting(func(r *record.Report) { r.SpotCheck = &record.SpotCheck{Sampled: 64, Dropped: missing} }),
		},
		{"held-switch", reindexing(func(r *record.Report) { r.Conditions = guard(condition.HeldSwitch) })},
		{"foreign", reindexing(func(r *record.Report) {
			foreign := &kafkasync.Fault{What: "the index belongs to another store", Fix: "kafkasync store adopt s"}
			r.Conditions = condition.Of("", condition.Mark(condition.ForeignTarget, condition.NeedsApproval, foreign))
		})},
		{"shrinks", reporting(func(r *record.Report) {
			r.Definition.Hash = "2"
			r.Ready = false
			r.Conditions = guard(condition.HeldQuery)
		})},
		{"displaced", func(p *sim.ScriptedStore) {
			fault := kafkasync.Fault{What: "searches use another index", Fix: "kafkasync store adopt s"}
			p.ReportAliasConflict(&record.AliasConflict{Fault: fault, Effect: "takes the alias", Displaced: true})
		}},
		{"further-alias", func(p *sim.ScriptedStore) {
			fault := kafkasync.Fault{What: "another index has the alias all", Fix: "kafkasync store adopt s"}
			p.ReportAliasConflict(&record.AliasConflict{Fault: fault, Effect: "takes the alias"})
		}},
		{"rejected", having(record.Event{Rejected: []record.Rejection{{ID: "7", Why: "out of range"}}})},
		{"damaged", having(record.Event{Damage: &missing})},
		{
			"drifted",
			having(record.Event{Drift: &record.Drift{Documents: 3, Found: time.Now(), Examples: []string{"7"}}}),
		},
		{"lost", having(record.Event{Outdated: "the index was deleted"})},
		{"held-deletes", func(p *sim.ScriptedStore) { p.RunPass(record.PassProgress{Checked: 10, Held: 600}) }},
		{"unstable", func(p *sim.ScriptedStore) {
			p.RunPass(record.PassProgress{Checked: 10, Unstable: 5, UnstableField: "tags"})
		}},
		{"differs", func(p *sim.ScriptedStore) {
			id := p.RunCommand("verify").Verification
			p.SendEvents(record.Event{
				Verified: &record.Verification{
					ID: id, Counts: record.Counts{Checked: 10, Missing: 1, Examples: []string{"7"}},
				},
			})
		}},
		{"failing-tenant", func(p *sim.ScriptedStore) {
			p.EditReport(func(r *record.Report) { r.Definition.Tenants = &source.Tenants{Match: "t_*"} })

			var e record.TenantEvent
			e.AddFailure("t_a", &kafkasync.Fault{
				What: "the query cannot be used", Err: errors.New("no such column"), Fix: "correct it",
			})
			p.SendEvents(record.Event{Tenants: &e})
		}},
		{"moved", reporting(func(r *record.Report) {
			r.Definition.Hash = "2"
			r.Definition.Place = "index other"
		})},
		{"two-configs", func(p *sim.ScriptedStore) {
			other := p.StartScripted(p.Name, "2")
			stop := p.Stop
			other.StartReindex()
			p.Stop = func() {
				other.Stop()
				stop()
			}
		}},
		{"paused", func(p *sim.ScriptedStore) { p.RunCommand("pause") }},
		{"no-process", func(p *sim.ScriptedStore) { p.Stop() }},
		{"removed", func(p *sim.ScriptedStore) { p.Stop() }},
	}
}

// simulateSituations runs a scenario once all stores are in their situations.
func simulateSituations(t *testing.T, situations func() []situation, scenario func(s *sim.Cluster, names []string)) {
	t.Helper()

	var names []string
	for _, one := range situations() {
		names = append(names, one.name)
	}
	configured := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return name == "removed" })

	sim.RunScripted(t, configured, func(s *sim.Cluster) {
		for _, one := range situations() { // again, with the simulation's time
			p := s.StartScripted(one.name, "1")
			defer func() { p.Stop() }()

			if one.name == "untracked" {
				p.FinishUntrackedLoad()
			} else {
				p.FinishLoad()
			}
			one.arrange(p)
		}

		sim.Sleep(record.ProcessTimeout + 2*time.Second)
		scenario(s, names)
	})
}

// What programs read of a store is a contract: its JSON, the ids of its problems, its metrics, and
// whether commands succeed. The golden file has a healthy store, and how each other store differs.
func TestStoreStatus_KeepsOutputThatProgramsRead(t *testing.T) {
	var got strings.Builder

	simulateSituations(t, storeSituations, func(s *sim.Cluster, names []string) {
		output := storeOutput(s, names)
		healthy := output[0]
		fmt.Fprintf(&got, "healthy\n  %s\n", strings.Join(healthy, "\n  "))

		for i, lines := range output[1:] {
			writeDifference(&got, names[i+1], healthy, lines)
		}

		s.Execute("a", "pipelines/shop/pause", api.Pause{})
		sim.Sleep(2 * time.Second)
		writeDifference(&got, "healthy, with a paused pipeline", healthy, storeOutput(s, names[:1])[0])
	})

	const file = "testdata/store_output.txt"
	if *update {
		if err := os.WriteFile(file, []byte(got.String()), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	if want, err := os.ReadFile(file); err != nil || got.String() != string(want) {
		t.Errorf("%s differs (%v); if that is meant, it needs a line in CHANGELOG.md. Got:\n%s", file, err, &got)
	}
}

func writeDifference(out *strings.Builder, name string, healthy, lines []string) {
	fmt.Fprintf(out, "\n%s\n", name)

	for _, line := range lines {
		if !slices.Contains(healthy, line) {
			fmt.Fprintf(out, "  %s\n", line)
		}
	}

	for _, line := range healthy {
		key, _, _ := strings.Cut(line, " = ")
		hasKey := func(other string) bool {
			return strings.HasPrefix(other, key+" = ") || strings.HasPrefix(other, key+".")
		}
		if !slices.ContainsFunc(lines, hasKey) {
			fmt.Fprintf(out, "  no %s\n", key)
		}
	}
}

// storeOutput returns, for each store, sorted lines of the form "KEY = VALUE".
func storeOutput(s *sim.Cluster, names []string) [][]string {
	var raw struct{ Stores []map[string]any }
	s.Request("a", http.MethodGet, "/api/status", nil, &raw)
	problems := s.Status().Problems
	metrics := string(s.RawRequest("a", http.MethodGet, "/metrics", nil))

	output := make([][]string, len(names))
	var commands sync.WaitGroup

	for i, name := range names {
		at := slices.IndexFunc(raw.Stores, func(one map[string]any) bool { return one["name"] == name })
		lines := flatten("json", raw.Stores[at])

		for _, p := range problems {
			if aspect, ok := strings.CutPrefix(p.ID, "store/"+name+"/"); ok {
				lines = append(lines, "problem = "+aspect)
			}
		}

		sample := regexp.MustCompile(`(?m)^kafkasync_(\w+){store="` + name + `"(.*)} (.*)`)
		for _, m := range sample.FindAllStringSubmatch(metrics, -1) {
			lines = append(lines, "metric."+m[1]+m[2]+" = "+m[3])
		}

		commands.Go(func() { output[i] = withoutVolatileParts(name, append(lines, commandOutcomes(s, name)...)) })
	}

	commands.Wait()
	return output
}

// commandOutcomes returns the HTTP status of each command. The CLI exits with 0 only after a 200.
func commandOutcomes(s *sim.Cluster, store string) (lines []string) {
	for _, c := range []struct {
		name, do string
		command  any
	}{
		{"verify", "verify", api.ManageStore{DryRun: true}},
		{"adopt", "adopt", api.ManageStore{DryRun: true}},
		{"drop", "drop", api.ManageStore{DryRun: true}},
		{"wait", "wait", api.WaitForStore{TimeoutSeconds: 9.5}},
		{"wait --strict", "wait", api.WaitForStore{TimeoutSeconds: 9.5, Strict: true}},
	} {
		result, err := s.NewClient().Execute(s.T.Context(), "/api/stores/"+store+"/"+c.do, c.command)

		outcome := fmt.Sprintf("200, with %d exceptions", len(result.Except))
		if refusal, ok := errors.AsType[*api.Refusal](err); ok {
			outcome = fmt.Sprint(refusal.Code)
		} else if err != nil {
			outcome = err.Error()
		}
		lines = append(lines, "command."+c.name+" = "+outcome)
	}
	return lines
}

func flatten(key string, value any) (lines []string) {
	switch v := value.(type) {
	case map[string]any:
		if key == "json" {
			v = maps.Clone(v)
			for _, skipped := range []string{"conditions", "loaded_at", "damaged_at"} {
				delete(v, skipped)
			}
		}
		for name, field := range v {
			lines = append(lines, flatten(key+"."+name, field)...)
		}
	case []any:
		for i, item := range v {
			lines = append(lines, flatten(fmt.Sprint(key, ".", i), item)...)
		}
	}
	if len(lines) > 0 {
		return lines
	}

	text, _ := json.Marshal(value) // it was JSON before
	return []string{key + " = " + string(text)}
}

// withoutVolatileParts replaces what depends on the clock, or on the name of the store.
func withoutVolatileParts(store string, lines []string) []string {
	text := strings.Join(lines, "\n")

	for _, r := range [][2]string{
		{`(?m)^(json\.(name|target) = ".*)` + store, "${1}NAME"},
		{`(?m)(_seconds(_total)?(,.*)? = )[\d.e+-]*\d$`, "${1}NUMBER"},
		{`(?m)(stale_stage = )"(log|kafka)"`, `${1}""`},
		{`20\d\d-?\d\d-?\d\d[-T ][\d:.]+Z?`, "TIME"},
	} {
		text = regexp.MustCompile(r[0]).ReplaceAllString(text, r[1])
	}

	return slices.Sorted(strings.SplitSeq(text, "\n"))
}
