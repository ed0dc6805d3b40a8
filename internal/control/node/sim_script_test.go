package node_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/api/client"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// scriptedStore stands in for a store process. It does no work: it reports what a test has given
// it, and acknowledges the leader's requests.
type scriptedStore struct {
	*simCluster

	name string
	stop func()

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
	c, err := client.New(config.HTTP{Token: simToken}, "a:7480")
	if err != nil {
		s.t.Error(err)
	}

	dial := func(ctx context.Context, _, address string) (net.Conn, error) {
		return s.network.Dialer("")(ctx, address)
	}
	c.HTTP.Transport = &http.Transport{DialContext: dial, DisableKeepAlives: true}
	return c
}

// startScripted starts a process for a store. The caller stops it.
func (s *simCluster) startScripted(name, process string) *scriptedStore {
	p := &scriptedStore{simCluster: s, name: name}
	p.report = record.Report{
		Process: process,
		Definition: record.Definition{
			Hash: "1", Pipeline: "shop", Table: "public.items", Topic: "items", Place: "index " + name,
		},
		Verifiable:   true,
		KnowsTenants: true,
		Paused:       new(false),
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
func (p *scriptedStore) send(e *record.Event) {
	p.mu.Lock()
	r := p.report
	r.Event = e
	r.CaughtUp = p.answer.CatchUp
	r.Paused = new(p.answer.Record.IsPaused())
	r.Generations = map[string]record.Progress{}
	for _, gen := range p.answer.Record.ActiveGenerations() {
		r.Generations[gen.Name] = record.Progress{
			Documents: 1,
			Done:      map[int32]int64{0: 1e6, 1: 1e6, 2: 1e6, 3: 1e6},
			Alias:     p.report.Generations[""].Alias,
		}
	}
	if r.SpotCheck != nil {
		r.SpotCheck = new(*r.SpotCheck)
		r.SpotCheck.Request = p.answer.SpotCheck
	}
	p.mu.Unlock()

	var answer record.Answer
	text, _ := json.Marshal(r) // a report always encodes
	result, err := p.newClient().Execute(p.t.Context(),
		"/api/stores/"+p.name+"/report", api.StoreHeartbeat{Report: text})
	if err != nil || json.Unmarshal(result.Answer, &answer) != nil {
		p.t.Errorf("store %s: got %v, want an answer to the report", p.name, err)
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	p.answer = answer
}

// editReport changes what the process reports from now on.
func (p *scriptedStore) editReport(edit func(r *record.Report)) {
	p.mu.Lock()
	edit(&p.report)
	p.mu.Unlock()

	p.send(nil)
}

// reportAliasConflict makes the process report a conflict for each of its generations.
func (p *scriptedStore) reportAliasConflict(conflict *record.AliasConflict) {
	p.editReport(func(r *record.Report) { r.Generations = map[string]record.Progress{"": {Alias: conflict}} })
}

func (p *scriptedStore) storeRecord() *record.Record {
	p.mu.Lock()
	defer p.mu.Unlock()
	return new(p.answer.Record)
}

// sendEvents sends events about the newest generation.
func (p *scriptedStore) sendEvents(events ...record.Event) {
	for _, e := range events {
		e.Generation = p.storeRecord().NewestGeneration().Name
		p.send(&e)
	}
}

// finishLoad takes the store through its initial load.
func (p *scriptedStore) finishLoad() {
	p.editReport(func(r *record.Report) { r.Ready = true })
	p.sendEvents(record.Event{Live: true})
}

// startReindex starts a reindex, which never ends.
func (p *scriptedStore) startReindex() {
	p.editReport(func(r *record.Report) { r.Definition.Hash += "+" })
}

// runPass runs a requested pass with a result.
func (p *scriptedStore) runPass(result record.PassProgress) {
	id := p.storeRecord().Live.Passes.CurrentOrNextID()
	p.sendEvents(
		record.Event{RequestPass: "a change"},
		record.Event{Pass: &record.PassEvent{ID: id}},
		record.Event{Pass: &record.PassEvent{ID: id, Progress: &result, Ended: true}},
	)
}

// runCommand sends a command about the store that must succeed.
func (p *scriptedStore) runCommand(do string) api.Result {
	p.t.Helper()

	result := p.execute("a", "stores/"+p.name+"/"+do, api.Acknowledge{}) // an empty body
	p.send(nil)
	return result
}
