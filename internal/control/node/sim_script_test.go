package node_test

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

// scriptedStore stands in for a store process. It does no work: it reports what a test has given
// it, and acknowledges the leader's requests.
type scriptedStore struct {
	*simCluster

	name string
	stop func()

	sending wait.Mutex // or a periodic report could arrive after a later edit, and undo it

	mu     sync.Mutex
	report record.Report
	answer record.Answer
}

// simulateScripted runs a scenario on one node, whose config file has the named stores.
func simulateScripted(t *testing.T, stores []string, scenario func(s *simCluster)) {
	t.Helper()

	synctest.Test(t, func(t *testing.T) {
		s := newSimCluster(t, "tables: [{match: public.*, delay: 0}]\nstores:")
		for _, id := range []string{"b", "c"} {
			s.config = strings.Replace(s.config,
				fmt.Sprintf("    - {id: %s, raft: \"%[1]s:7400\", http: \"%[1]s:7480\"}\n", id), "", 1)
		}
		for _, name := range stores {
			s.config += fmt.Sprintf("\n  - {name: %s, table: public.items, opensearch: {url: 'http://search', index: %[1]s}}",
				name)
		}

		defer s.close()
		s.start("a")
		s.awaitPublished(time.Minute)
		sleep(record.ProcessTimeout + 2*time.Second) // the leader has heard from all processes

		scenario(s)
	})
}

// newClient returns a client of node a, which is not safe for concurrent use.
func (s *simCluster) newClient() *client.Client {
	c, err := client.NewWithDialer(config.HTTP{Token: simToken}, simDialer{&s.network, ""}, "a:7480")
	if err != nil {
		s.t.Error(err)
	}

	s.t.Cleanup(c.HTTP.CloseIdleConnections)
	return c
}

// simDialer connects a host's client to the simulated network.
type simDialer struct {
	network *simnet.Network
	host    string
}

func (d simDialer) DialContext(ctx context.Context, _, address string) (net.Conn, error) {
	return d.network.Dialer(d.host)(ctx, address)
}

// startScripted starts a process for a store. The caller stops it.
func (s *simCluster) startScripted(name, process string) *scriptedStore {
	p := &scriptedStore{simCluster: s, name: name}
	p.report = record.Report{
		Process: process,
		Definition: record.Definition{
			Hash: "1", Pipeline: "shop", Table: "public.items", Topic: "items", Place: "index " + name,
		},
		Verifiable: true,
	}

	ctx, cancel := context.WithCancel(s.t.Context())
	var reporting sync.WaitGroup
	reporting.Go(func() {
		for wait.For(ctx, record.ReportEvery) {
			p.send(nil)
		}
	})

	p.stop = func() {
		cancel()
		reporting.Wait()
	}
	return p
}

// send reports to the leader, with an event unless e is nil.
func (s *scriptedStore) send(e *record.Event) {
	s.sending.Lock()
	defer s.sending.Unlock()

	s.mu.Lock()
	r := s.report
	r.Event = e
	r.CaughtUp = s.answer.CatchUp
	r.Analyzed = s.answer.Analyze
	r.Paused = s.answer.Record.IsPaused()
	r.Generations = map[string]record.Progress{}
	for _, gen := range s.answer.Record.ActiveGenerations() {
		r.Generations[gen.Name] = record.Progress{
			Documents: 1,
			Done:      map[int32]int64{0: 1e6, 1: 1e6, 2: 1e6, 3: 1e6},
			Alias:     s.report.Generations[""].Alias,
		}
	}
	if r.SpotCheck != nil {
		r.SpotCheck = new(*r.SpotCheck)
		r.SpotCheck.Request = s.answer.SpotCheck
	}
	s.mu.Unlock()

	var answer record.Answer
	text, _ := json.Marshal(r) // a report always encodes
	result, err := s.newClient().Execute(s.t.Context(),
		"/api/stores/"+s.name+"/report", api.StoreHeartbeat{Format: format.Number, Report: text})
	if err != nil || json.Unmarshal(result.Answer, &answer) != nil {
		s.t.Errorf("store %s: got %v, want an answer to the report", s.name, err)
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	s.answer = answer
}

// editReport changes what the process reports from now on.
func (s *scriptedStore) editReport(edit func(r *record.Report)) {
	s.mu.Lock()
	edit(&s.report)
	s.mu.Unlock()

	s.send(nil)
}

// reportAliasConflict makes the process report a conflict for each of its generations.
func (s *scriptedStore) reportAliasConflict(conflict *record.AliasConflict) {
	s.editReport(func(r *record.Report) {
		r.Generations = map[string]record.Progress{"": {Alias: conflict}}
		r.Conditions = condition.Set{conflict.Condition("")}
	})
}

func (s *scriptedStore) storeRecord() *record.Record {
	s.mu.Lock()
	defer s.mu.Unlock()
	return new(s.answer.Record)
}

// sendEvents sends events about the newest generation.
func (s *scriptedStore) sendEvents(events ...record.Event) {
	for _, e := range events {
		e.Generation = s.storeRecord().NewestGeneration().Name
		s.send(&e)
	}
}

// finishLoad takes the store through its initial load. Its query joins no tables.
func (s *scriptedStore) finishLoad() {
	s.editReport(func(r *record.Report) { r.Ready = true })
	s.sendEvents(record.Event{Trace: &source.Trace{}})
	s.await(time.Minute, "a tracked query", func(api.Status) bool { return s.storeRecord().Next.Followed != "" })

	s.finishUntrackedLoad()
}

// finishUntrackedLoad loads the store without reporting a trace. The load counts as slow, or 'store
// wait' would wait for passes, which this process does not run by itself.
func (s *scriptedStore) finishUntrackedLoad() {
	s.editReport(func(r *record.Report) { r.Ready = true })
	s.sendEvents(record.Event{Live: true, LoadWork: time.Hour})
}

// startReindex starts a reindex, which never ends.
func (s *scriptedStore) startReindex() {
	s.editReport(func(r *record.Report) { r.Definition.Hash += "+" })
}

// runPass runs a requested pass with a result.
func (s *scriptedStore) runPass(result record.PassProgress) {
	id := s.storeRecord().Live.Passes.CurrentOrNextID()
	s.sendEvents(
		record.Event{RequestPass: "a change"},
		record.Event{Pass: &record.PassEvent{ID: id}},
		record.Event{Pass: &record.PassEvent{ID: id, Progress: &result, Ended: true}},
	)
}

// runCommand sends a command about the store that must succeed.
func (s *scriptedStore) runCommand(do string) api.Result {
	s.t.Helper()

	result := s.execute("a", "stores/"+s.name+"/"+do, api.Acknowledge{}) // an empty body
	s.send(nil)
	return result
}
