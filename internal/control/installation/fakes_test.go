package installation_test

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync/internal/control/installation"
	"github.com/kafkasync/kafkasync/internal/control/installation/installationtest"
	"github.com/kafkasync/kafkasync/raftstate/state"
	"github.com/kafkasync/kafkasync/sink/sinktest"
)

var (
	errDenied      = ck.NewError(ck.ErrTopicAuthorizationFailed, "denied", false)
	errUnreachable = ck.NewError(ck.ErrAllBrokersDown, "unreachable", false)
)

func newKafka() *installationtest.Kafka {
	return &installationtest.Kafka{Messages: &sinktest.Memory{Partitions: 3}}
}

// memoryState is the Raft state of an installation with one pipeline.
type memoryState struct {
	id string

	mu           sync.Mutex
	predecessors []string
	claims       map[string]state.Claim
	inheritance  state.Inheritance
}

func newState(id string) *memoryState { return &memoryState{id: id, claims: map[string]state.Claim{}} }

func (s *memoryState) newName(kafka installation.Kafka) *installation.Name {
	return installation.NewName(installation.NameConfig{
		Name: "shop", Host: "host-of-" + s.id, Raft: s, Kafka: kafka, Logger: slog.New(slog.DiscardHandler),
	})
}

func (s *memoryState) InstallationID() string { return s.id }

func (s *memoryState) Predecessors() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.predecessors)
}

func (s *memoryState) AddPredecessors(_ context.Context, ids []string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.predecessors = append(s.predecessors, ids...)
	return nil
}

func (s *memoryState) Claim(topic string) state.Claim { return s.Claims()[topic] }

func (s *memoryState) Claims() map[string]state.Claim {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.claims)
}

func (s *memoryState) SaveClaims(_ context.Context, claims map[string]state.Claim) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	maps.Copy(s.claims, claims)
	maps.DeleteFunc(s.claims, func(_ string, c state.Claim) bool { return !c.Granted })
	return nil
}

func (s *memoryState) Inheritance(string) state.Inheritance { return s.inheritance }

func (s *memoryState) SaveInheritance(_ context.Context, _ string, i state.Inheritance) error {
	s.inheritance = i
	return nil
}
