package node_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/status/health"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

func TestAutoRecovery_ReplacesLostSlotAfterOneMinute(t *testing.T) {
	simulate(t, "", func(s *simCluster) {
		s.insert(5)
		s.awaitPublished(time.Minute)

		s.loseSlot()
		if took := s.await(2*time.Minute, "the pipeline to stream", isStreaming); took < 55*time.Second {
			s.t.Errorf("got the slot given up after %s, want a minute for a failover to bring it back", took)
		}
		s.awaitPublished(time.Minute)
		s.await(time.Minute, "all to be well", healthy)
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
			simulate(t, tt.options, func(s *simCluster) {
				s.awaitPublished(time.Minute)
				s.kafka.unreachable.Store(tt.kafkaAway)
				s.loseSlot()
				sleep(tt.wait)

				if refusal := s.command("pipelines/shop/recover", tt.command); refusal != "" {
					s.t.Fatalf("got %q, want the command accepted", refusal)
				}
				s.await(5*time.Second, "the pipeline to stream", isStreaming)
				if log := s.log.String(); strings.Contains(log, "resuming the pipeline after a loss of WAL or binlog") {
					s.t.Error("got an automatic recovery, want only that of the command")
				}

				s.awaitPublished(time.Minute)
				if repairs := s.status().Repairs; len(repairs) == 0 || repairs[0].Cause != "the slot does not exist" {
					s.t.Errorf("got the repairs %+v, want the loss as their cause", repairs)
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
			simulate(t, options, func(s *simCluster) {
				s.loseSlot()
				sleep(80 * time.Second)
				if got := s.status().Pipelines[0]; got.State != want {
					s.t.Errorf("got %s (%s), want %s", got.State, got.Error, want)
				}
			})
		})
	}
}

func TestFailover_LosesNothingWhenLeadersArePartitioned(t *testing.T) {
	simulate(t, "", func(s *simCluster) {
		s.awaitPublished(time.Minute)

		for range 5 {
			deposed := s.status().Cluster.Leader
			s.insert(10)
			s.network.Isolate(deposed, true)
			s.insert(10)
			s.await(15*time.Second, "another leader", func(status api.Status) bool {
				return isStreaming(status) && status.Cluster.Leader != deposed
			})
			s.network.Isolate(deposed, false)
			s.awaitPublished(time.Second)
			s.await(time.Minute, "all to be well", healthy)
		}

		if repairs := s.status().Repairs; len(repairs) > 0 {
			s.t.Errorf("got the repairs %+v, want no table sent again after a failover", repairs)
		}
	})
}

func TestPause_SurvivesFailoverAndFullRestart(t *testing.T) {
	simulate(t, "", func(s *simCluster) {
		s.awaitPublished(time.Minute)
		if refusal := s.command("pipelines/shop/pause", api.Pause{}); refusal != "" {
			s.t.Fatal(refusal)
		}

		s.insert(3)
		for _, id := range []string{"a", "b", "c"} {
			if err := s.stop(id); err != nil {
				s.t.Fatal(err)
			}
			sleep(5 * time.Second)
		}

		s.start("a", "b", "c")
		sleep(time.Minute)
		if got := s.status().Pipelines[0].Shown(); got != "paused" || len(s.unpublished()) != 3 {
			s.t.Fatalf("got %s with the rows %v unpublished, want the pause to hold back 3", got, s.unpublished())
		}

		if refusal := s.command("pipelines/shop/resume", api.Resume{}); refusal != "" {
			s.t.Fatal(refusal)
		}
		s.awaitPublished(5 * time.Second)
	})
}

func TestStatus_ReportsThatMostNodesLostTheirData(t *testing.T) {
	simulate(t, "", func(s *simCluster) {
		for _, id := range []string{"b", "c"} {
			s.network.Isolate(id, true)
		}
		for _, id := range []string{"b", "c"} {
			if err := errors.Join(s.stop(id), os.RemoveAll(filepath.Join(s.dir, id))); err != nil {
				s.t.Fatal(err)
			}
			s.network.Isolate(id, false)
		}

		sleep(10 * time.Second)
		s.start("b", "c")
		sleep(time.Minute)

		// The first empty node to see both peers exits. The second may then see only one lost data
		// directory, and keeps waiting.
		err := errors.Join(s.stop("b"), s.stop("c"))
		if err == nil || !strings.Contains(err.Error(), "data directories") {
			s.t.Errorf("got %v from the empty nodes, want one to refuse to join", err)
		}

		status := s.statusOf("a")
		got := health.Evaluate(&status, time.Now()).Problems[0]
		if !strings.Contains(got.What+got.Detail, "data directories") || status.Cluster.ID == "" {
			s.t.Errorf("got %+v in cluster %q, want the lost data directories", got, status.Cluster.ID)
		}
	})
}
