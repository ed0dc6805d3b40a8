package pipelines

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/status/health"
	"github.com/kafkasync/kafkasync/internal/dev/sim"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

func TestAutoRecovery_ReplacesLostSlotAfterOneMinute(t *testing.T) {
	sim.Run(t, "", func(s *sim.Cluster) {
		s.Insert(5)
		s.AwaitPublished(time.Minute)

		s.LoseSlot()
		if took := s.Await(2*time.Minute, "the pipeline to stream", sim.IsStreaming); took < 55*time.Second {
			s.T.Errorf("got the slot given up after %s, want a minute for a failover to bring it back", took)
		}
		s.AwaitPublished(time.Minute)
		s.Await(time.Minute, "all to be well", sim.IsHealthy)
	})
}

// Runbooks from before the automatic recovery give these commands as soon as the alert fires.
func TestRecoverCommand_WorksWhileAutoRecoveryIsPending(t *testing.T) {
	tier.Set(t, tier.Simulation)
	for name, tt := range map[string]struct {
		options   string
		wait      time.Duration
		kafkaAway bool
		command   api.Recover
	}{
		"a new slot at once":         {command: api.Recover{NewSlot: true}},
		"a new slot between retries": {wait: 40 * time.Second, command: api.Recover{NewSlot: true}},
		"adopting a slot":            {command: api.Recover{AdoptSlot: true}},
		"while Kafka is away":        {wait: 90 * time.Second, kafkaAway: true, command: api.Recover{NewSlot: true}},
		"recover: manual":            {options: "recover: manual", command: api.Recover{NewSlot: true}},
	} {
		t.Run(name, func(t *testing.T) {
			sim.Run(t, tt.options, func(s *sim.Cluster) {
				s.AwaitPublished(time.Minute)
				s.Kafka.Unreachable.Store(tt.kafkaAway)
				s.LoseSlot()
				sim.Sleep(tt.wait)

				if refusal := s.Command("pipelines/shop/recover", tt.command); refusal != "" {
					s.T.Fatalf("got %q, want the command accepted", refusal)
				}
				s.Await(5*time.Second, "the pipeline to stream", sim.IsStreaming)
				if log := s.Log.String(); strings.Contains(log, "resuming the pipeline after a loss of WAL or binlog") {
					s.T.Error("got an automatic recovery, want only that of the command")
				}

				s.AwaitPublished(time.Minute)
				if repairs := s.Status().Repairs; len(repairs) == 0 || repairs[0].Cause != "the slot does not exist" {
					s.T.Errorf("got the repairs %+v, want the loss as their cause", repairs)
				}
			})
		})
	}
}

func TestAutoRecovery_CanBeDisabledInConfig(t *testing.T) {
	tier.Set(t, tier.Simulation)
	for options, want := range map[string]string{
		"recover: auto": "streaming", "backfill: gaps": "streaming",
		"recover: manual": "stopped", "backfill: off": "stopped",
	} {
		t.Run(options, func(t *testing.T) {
			sim.Run(t, options, func(s *sim.Cluster) {
				s.LoseSlot()
				sim.Sleep(80 * time.Second)
				if got := s.Status().Pipelines[0]; got.State != want {
					s.T.Errorf("got %s (%s), want %s", got.State, got.Error, want)
				}
			})
		})
	}
}

func TestFailover_LosesNothingWhenLeadersArePartitioned(t *testing.T) {
	sim.Run(t, "", func(s *sim.Cluster) {
		s.AwaitPublished(time.Minute)

		for range 5 {
			deposed := s.Status().Cluster.Leader
			s.Insert(10)
			s.Network.Isolate(deposed, true)
			s.Insert(10)
			s.Await(15*time.Second, "another leader", func(status api.Status) bool {
				return sim.IsStreaming(status) && status.Cluster.Leader != deposed
			})
			s.Network.Isolate(deposed, false)
			s.AwaitPublished(time.Second)
			s.Await(time.Minute, "all to be well", sim.IsHealthy)
		}

		if repairs := s.Status().Repairs; len(repairs) > 0 {
			s.T.Errorf("got the repairs %+v, want no table sent again after a failover", repairs)
		}
	})
}

func TestPause_SurvivesFailoverAndFullRestart(t *testing.T) {
	sim.Run(t, "", func(s *sim.Cluster) {
		s.AwaitPublished(time.Minute)
		if refusal := s.Command("pipelines/shop/pause", api.Pause{}); refusal != "" {
			s.T.Fatal(refusal)
		}

		s.Insert(3)
		for _, id := range []string{"a", "b", "c"} {
			if err := s.Stop(id); err != nil {
				s.T.Fatal(err)
			}
			sim.Sleep(5 * time.Second)
		}

		s.Start("a", "b", "c")
		sim.Sleep(time.Minute)
		if got := s.Status().Pipelines[0].Shown(); got != "paused" || len(s.Unpublished()) != 3 {
			s.T.Fatalf("got %s with the rows %v unpublished, want the pause to hold back 3", got, s.Unpublished())
		}

		if refusal := s.Command("pipelines/shop/resume", api.Resume{}); refusal != "" {
			s.T.Fatal(refusal)
		}
		s.AwaitPublished(5 * time.Second)
	})
}

func TestStatus_ReportsThatMostNodesLostTheirData(t *testing.T) {
	sim.Run(t, "", func(s *sim.Cluster) {
		for _, id := range []string{"b", "c"} {
			s.Network.Isolate(id, true)
		}
		for _, id := range []string{"b", "c"} {
			if err := errors.Join(s.Stop(id), os.RemoveAll(filepath.Join(s.Dir, id))); err != nil {
				s.T.Fatal(err)
			}
			s.Network.Isolate(id, false)
		}

		sim.Sleep(10 * time.Second)
		s.Start("b", "c")
		sim.Sleep(time.Minute)

		// The first empty node to see both peers exits. The second may then see only one lost data
		// directory, and keeps waiting.
		err := errors.Join(s.Stop("b"), s.Stop("c"))
		if err == nil || !strings.Contains(err.Error(), "data directories") {
			s.T.Errorf("got %v from the empty nodes, want one to refuse to join", err)
		}

		status := s.StatusOf("a")
		got := health.Evaluate(&status, time.Now()).Problems[0]
		if !strings.Contains(got.What+got.Detail, "data directories") || status.Cluster.ID == "" {
			s.T.Errorf("got %+v in cluster %q, want the lost data directories", got, status.Cluster.ID)
		}
	})
}
