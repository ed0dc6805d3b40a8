package sim

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/api/client"
	"github.com/kafkasync/kafkasync/internal/dev/simnet"
	"github.com/kafkasync/kafkasync/internal/lib/format"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source"
)

// ScriptedStore stands in for a store process. It does no work: it reports what a test has given
// it, and acknowledges the leader's requests.
type ScriptedStore struct {
	*Cluster

	Name string
	Stop func()

	sending wait.Mutex // or a periodic report could arrive after a later edit, and undo it

	mu     sync.Mutex
	report record.Report
	answer record.Answer
}

// RunScripted runs a scenario on one node, whose config file has the named stores.
func RunScripted(t *testing.T, stores []string, scenario func(s *Cluster)) {
	t.Helper()

	synctest.Test(t, func(t *testing.T) {
		s := NewCluster(t, "tables: [{match: public.*, delay: 0}]\nstores:")
		for _, id := range []string{"b", "c"} {
			s.Config = strings.Replace(s.Config,
				fmt.Sprintf("    - {id: %s, raft: \"%[1]s:7400\", http: \"%[1]s:7480\"}\n", id), "", 1)
		}
		for _, name := range stores {
			s.Config += fmt.Sprintf("\n  - {name: %s, table: public.items, opensearch: {url: 'http://search', index: %[1]s}}",
				name)
		}

		defer s.Shutdown()
		s.Start("a")
		s.AwaitPublished(time.Minute)
		Sleep(record.ProcessTimeout + 2*time.Second) // the leader has heard from all processes

		scenario(s)
	})
}

// NewClient returns a client of node a, which is not safe for concurrent use.
func (s *Cluster) NewClient() *client.Client {
	c, err := client.NewWithDialer(config.HTTP{Token: Token}, Dialer{&s.Network, ""}, "a:7480")
	if err != nil {
		s.T.Error(err)
	}

	s.T.Cleanup(c.HTTP.CloseIdleConnections)
	return c
}

// Dialer connects a host's client to the simulated network.
type Dialer struct {
	Network *simnet.Network
	Host    string
}

func (d Dialer) DialContext(ctx context.Context, _, address string) (net.Conn, error) {
	return d.Network.Dialer(d.Host)(ctx, address)
}

// StartScripted starts a process for a store. The caller stops it.
func (s *Cluster) StartScripted(name, process string) *ScriptedStore {
	p := &ScriptedStore{Cluster: s, Name: name}
	p.report = record.Report{
		Process: process,
		Definition: record.Definition{
			Hash: "1", Pipeline: "shop", Table: "public.items", Topic: "items", Place: "index " + name,
		},
		Verifiable: true,
	}

	ctx, cancel := context.WithCancel(s.T.Context())
	var reporting sync.WaitGroup
	reporting.Go(func() {
		for wait.For(ctx, record.ReportEvery) {
			p.send(nil)
		}
	})

	p.Stop = func() {
		cancel()
		reporting.Wait()
	}
	return p
}

// send reports to the leader, with an event unless e is nil.
func (s *ScriptedStore) send(e *record.Event) {
	s.sending.Lock()
	defer s.sending.Unlock()

	s.mu.Lock()
	r := s.report
	r.Event = e
	r.Served = s.answer.Requests.With(record.LeaderRequest{Kind: record.ToDrain}) // it applies no message
	r.Paused = s.answer.Record.IsPaused()
	r.Generations = map[string]record.Progress{}
	for _, gen := range s.answer.Record.ActiveGenerations() {
		r.Generations[gen.Name] = record.Progress{
			Documents: 1,
			Done:      map[int32]int64{0: 1e6, 1: 1e6, 2: 1e6, 3: 1e6},
			Alias:     s.report.Generations[""].Alias,
		}
	}
	s.mu.Unlock()

	var answer record.Answer
	text, _ := json.Marshal(r) // a report always encodes
	result, err := s.NewClient().Execute(s.T.Context(),
		"/api/stores/"+s.Name+"/report", api.StoreHeartbeat{Format: format.Number, Report: text})
	if err != nil || json.Unmarshal(result.Answer, &answer) != nil {
		s.T.Errorf("store %s: got %v, want an answer to the report", s.Name, err)
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	s.answer = answer
}

// EditReport changes what the process reports from now on.
func (s *ScriptedStore) EditReport(edit func(r *record.Report)) {
	s.mu.Lock()
	edit(&s.report)
	s.mu.Unlock()

	s.send(nil)
}

// ReportAliasConflict makes the process report a conflict for each of its generations.
func (s *ScriptedStore) ReportAliasConflict(conflict *record.AliasConflict) {
	s.EditReport(func(r *record.Report) {
		r.Generations = map[string]record.Progress{"": {Alias: conflict}}
		r.Conditions = condition.Set{conflict.Condition("")}
	})
}

func (s *ScriptedStore) StoreRecord() *record.Record {
	s.mu.Lock()
	defer s.mu.Unlock()
	return new(s.answer.Record)
}

// SendEvents sends events about the newest generation.
func (s *ScriptedStore) SendEvents(events ...record.Event) {
	for _, e := range events {
		e.Generation = s.StoreRecord().NewestGeneration().Name
		s.send(&e)
	}
}

// FinishLoad takes the store through its initial load. Its query joins no tables.
func (s *ScriptedStore) FinishLoad() {
	s.EditReport(func(r *record.Report) { r.Ready = true })
	s.SendEvents(record.Event{Trace: &source.Trace{}})
	s.Await(time.Minute, "a tracked query", func(api.Status) bool { return s.StoreRecord().Next.Followed != "" })

	s.FinishUntrackedLoad()
}

// FinishUntrackedLoad loads the store without reporting a trace. The load counts as slow, or 'store
// wait' would wait for passes, which this process does not run by itself.
func (s *ScriptedStore) FinishUntrackedLoad() {
	s.EditReport(func(r *record.Report) { r.Ready = true })
	s.SendEvents(record.Event{Live: true, LoadWork: time.Hour})
}

// StartReindex starts a reindex, which never ends.
func (s *ScriptedStore) StartReindex() {
	s.EditReport(func(r *record.Report) { r.Definition.Hash += "+" })
}

// RunPass runs a requested pass with a result.
func (s *ScriptedStore) RunPass(result record.PassProgress) {
	id := s.StoreRecord().Live.Passes.CurrentOrNextID()
	s.SendEvents(
		record.Event{RequestPass: "a change"},
		record.Event{Pass: &record.PassEvent{ID: id}},
		record.Event{Pass: &record.PassEvent{ID: id, Progress: &result, Ended: true}},
	)
}

// RunCommand sends a command about the store that must succeed.
func (s *ScriptedStore) RunCommand(do string) api.Result {
	s.T.Helper()

	result := s.Execute("a", "stores/"+s.Name+"/"+do, api.Acknowledge{}) // an empty body
	s.send(nil)
	return result
}
