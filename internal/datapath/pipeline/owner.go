package pipeline

import (
	"context"
	"fmt"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/sink"
	"github.com/kafkasync/kafkasync/source"
)

// Owner keeps a pipeline from writing where another program or installation is the owner.
// *installation.Topics implements it. Only ClaimAtStart must not run beside another call.
type Owner interface {
	// InstallationID returns the value of Message.Installation.
	InstallationID() string
	// RequireName fails if another installation owns the config file's name.
	RequireName(ctx context.Context) error
	// SeqFloor precedes ClaimAtStart. After an adoption it returns a seq above the former owner's,
	// because targets and consumers would ignore a lower one. Otherwise it returns 0.
	SeqFloor(ctx context.Context, tables []source.Coverage) (int64, error)
	// ClaimAtStart begins a run, and claims the topics of the captured tables. topicIDs has the ids
	// of the topics that the run watches, and is nil if Kafka has not responded.
	ClaimAtStart(ctx context.Context, out sink.Sink, tables []source.Coverage, topicIDs map[string]string) error
	// ClaimFor claims the topics of messages, which must exist. It returns a fault for each topic
	// that another writer has.
	ClaimFor(ctx context.Context, out sink.Sink, msgs []kafkasync.Message) (taken map[string]*kafkasync.Fault, err error)
	// FindOtherWriters reads the latest messages in the topics of tables that need a truncate.
	FindOtherWriters(ctx context.Context, tables []string) (byTable map[string]OtherWriters, err error)
}

// OtherWriters says whether the pipelines of other config files publish to a topic.
type OtherWriters int

// The values of OtherWriters.
const (
	NoOtherWriter OtherWriters = iota
	SomeOtherWriter
	UnknownWriters // the topic cannot be read
)

// requireName waits for Kafka first, because the sink explains an outage best.
func (p *Pipeline) requireName(ctx context.Context, out sink.Sink) error {
	if err := out.EnsureTopicsExist(ctx, nil); err != nil {
		return fmt.Errorf("preparing the topics: %w", err)
	}
	return p.cfg.Owner.RequireName(ctx)
}

// claimAtStart raises the seq first, because the claim ends what an adoption has begun.
func (p *Pipeline) claimAtStart(ctx context.Context, lease Lease, out sink.Sink, topicIDs map[string]string) error {
	floor, err := p.cfg.Owner.SeqFloor(ctx, lease.CapturedTables())
	if err != nil {
		return err
	}
	if floor > lease.SequenceNumberLimit() {
		if err := lease.ReserveSequenceNumbersUpTo(ctx, floor); err != nil {
			return err
		}
	}

	if err := p.cfg.Owner.ClaimAtStart(ctx, out, lease.CapturedTables(), topicIDs); err != nil {
		return fmt.Errorf("claiming the topics: %w", err)
	}
	return nil
}

// findWritersOfTruncated looks for other writers once for all tables that a batch truncates.
func findWritersOfTruncated(ctx context.Context, owner Owner, b *source.Batch) (map[string]OtherWriters, error) {
	var tables []string
	for i := range b.Changes {
		if c := &b.Changes[i]; c.Op == kafkasync.Truncated {
			tables = append(tables, c.Table.Name)
		}
	}

	if len(tables) == 0 {
		return nil, nil
	}
	return owner.FindOtherWriters(ctx, tables)
}

// soleOwner is the Owner of a pipeline whose broker nobody else can reach.
type soleOwner struct{}

func (soleOwner) InstallationID() string            { return "" }
func (soleOwner) RequireName(context.Context) error { return nil }

func (soleOwner) SeqFloor(context.Context, []source.Coverage) (int64, error) { return 0, nil }

func (soleOwner) ClaimAtStart(context.Context, sink.Sink, []source.Coverage, map[string]string) error {
	return nil
}

func (soleOwner) ClaimFor(context.Context, sink.Sink, []kafkasync.Message) (map[string]*kafkasync.Fault, error) {
	return nil, nil
}

func (soleOwner) FindOtherWriters(context.Context, []string) (map[string]OtherWriters, error) {
	return nil, nil
}
