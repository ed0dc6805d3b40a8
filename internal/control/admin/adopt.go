package admin

import (
	"context"
	"fmt"
	"strings"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/control/installation"
	"github.com/kafkasync/kafkasync/internal/control/supervisor"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/raftstate"
	"github.com/kafkasync/kafkasync/source"
)

// Name is the ownership of the config file's name. It is implemented by *installation.Name.
type Name interface {
	Rival(ctx context.Context) (installation.Owner, error)
	Succeed(ctx context.Context) error
	TakeOver(ctx context.Context) error
}

const causeAdopted = "the pipeline has taken over from another installation"

// adoption is what one command takes over.
type adoption struct {
	rival     installation.Owner // of the name; zero if it is ours
	pipelines []pipelineAdoption
}

func (a *adoption) takesName() bool { return a.rival != installation.Owner{} }

// pipelineAdoption is one pipeline's part of an adoption.
type pipelineAdoption struct {
	*supervisor.Pipeline

	succeeds bool // it has no position yet, and takes the place of an earlier pipeline
	resends  bool // it has a position, but another installation has published since
	topics   []string
	stores   []string
}

// adopt takes over all that the installation is waiting for.
func (op *Operator) adopt(ctx context.Context, cmd api.Adopt) (api.Result, error) {
	rival, err := op.Name.Rival(ctx)
	if err != nil {
		return api.Result{}, err
	}

	plan := op.planAdoption(ctx, rival)
	effects := plan.effects()
	if len(effects) == 0 {
		return api.Result{}, api.Refuse(api.Conflict, "nothing is waiting for adoption", "", "'kafkasync status' shows what is wrong")
	}

	result := api.Result{Done: !cmd.DryRun, Text: strings.Join(effects, " ")}
	if cmd.DryRun {
		return result, nil
	}
	return result, op.executeAdoption(ctx, plan)
}

// adoptBesideSlot is the adoption that 'recover --adopt-slot' implies. That command has no dry run,
// so it takes no topic that shows another writer, and no other pipeline's slot. The caller restarts
// the recovered pipeline.
func (op *Operator) adoptBesideSlot(ctx context.Context, recovered *supervisor.Pipeline) error {
	rival, _ := op.Name.Rival(ctx) // the slot can be adopted while Kafka is down

	plan := adoption{rival: rival}
	isNew := cluster.PipelineState(op.Peers, recovered.Name).Position == ""
	if !plan.takesName() && !isNew {
		return nil
	}

	if err := inheritTopics(ctx, recovered); err != nil {
		return err
	}

	for i := range op.Pipelines {
		if other := &op.Pipelines[i]; plan.takesName() && other.Name != recovered.Name {
			hasRun := cluster.PipelineState(op.Peers, other.Name).Position != ""
			plan.pipelines = append(plan.pipelines, pipelineAdoption{Pipeline: other, succeeds: !hasRun && other.Slotless, resends: hasRun})
		}
	}
	return op.executeAdoption(ctx, plan)
}

func (op *Operator) planAdoption(ctx context.Context, rival installation.Owner) adoption {
	plan := adoption{rival: rival}

	for i := range op.Pipelines {
		m := &op.Pipelines[i]
		p := pipelineAdoption{Pipeline: m, stores: op.Stores.StoresToTakeOver(m.Name)}
		if m.Topics != nil {
			p.topics = m.Topics.Taken()
		}

		switch hasRun := cluster.PipelineState(op.Peers, m.Name).Position != ""; {
		case hasRun:
			p.resends = plan.takesName()
		case plan.takesName():
			p.succeeds = true
		default: // as at a slot that it has not created
			p.succeeds = !m.Slotless && awaitPipelineStart(ctx, m).State == pipeline.Stopped
		}

		plan.pipelines = append(plan.pipelines, p)
	}
	return plan
}

// effects returns a sentence for each thing that is taken over.
func (a *adoption) effects() (sentences []string) {
	const maxListed = 20
	add := func(format string, args ...any) { sentences = append(sentences, fmt.Sprintf(format, args...)) }

	if a.takesName() {
		add("This installation takes over the name and the topics of %s. That installation stops within seconds.", a.rival)
	}

	for _, p := range a.pipelines {
		if p.succeeds && !p.Slotless {
			add("Pipeline %s takes over its replication slot, if that exists.", p.Name)
		}
		if p.succeeds || p.resends {
			add("Each table of pipeline %s gets a gap, which a backfill repairs.", p.Name)
		}
		if len(p.topics) > 0 {
			add("Pipeline %s publishes to %s, beside the records of another writer.", p.Name, human.ListUpTo(p.topics, maxListed))
		}
		if len(p.stores) > 0 {
			add("These stores replace what another owner has written to their targets: %s.", human.ListUpTo(p.stores, maxListed))
		}
	}
	return sentences
}

// executeAdoption takes the name last. After a crash before that, the pipelines stop again, and the
// command can be repeated. In the reverse order they would start without their gaps.
func (op *Operator) executeAdoption(ctx context.Context, plan adoption) error {
	if err := op.Name.Succeed(ctx); err != nil {
		return cluster.RefusalIfNoLeader(err)
	}

	for _, p := range plan.pipelines {
		if err := op.preparePipeline(ctx, &p, plan.takesName()); err != nil {
			return fmt.Errorf("adopting for pipeline %s: %w", p.Name, err)
		}
	}

	if plan.takesName() {
		if err := op.Name.TakeOver(ctx); err != nil {
			return err
		}
	}

	for _, p := range plan.pipelines {
		if !plan.takesName() && len(p.topics) == 0 {
			continue
		}
		if err := op.submitToSupervisor(ctx, p.Pipeline, func(context.Context, *raftstate.Lease) error { return nil }); err != nil {
			return fmt.Errorf("restarting pipeline %s: %w", p.Name, err)
		}
	}
	return nil
}

func (op *Operator) preparePipeline(ctx context.Context, p *pipelineAdoption, takesName bool) error {
	if takesName || p.succeeds || len(p.topics) > 0 {
		if err := inheritTopics(ctx, p.Pipeline); err != nil {
			return err
		}
	}
	if len(p.stores) > 0 {
		if err := op.Stores.AllowTargetTakeover(ctx, p.Name); err != nil {
			return err
		}
	}
	if len(p.topics) > 0 {
		if err := p.Topics.Adopt(ctx, p.topics); err != nil {
			return err
		}
	}

	switch {
	case p.succeeds:
		return op.submitToSupervisor(ctx, p.Pipeline, func(ctx context.Context, l *raftstate.Lease) error {
			_, err := resumeFromExistingSlot(ctx, p.Pipeline, l, causeAdopted)
			return err
		})
	case p.resends:
		return op.submitToSupervisor(ctx, p.Pipeline, recordGapsOfAllTables)
	}
	return nil
}

func inheritTopics(ctx context.Context, m *supervisor.Pipeline) error {
	if m.Topics == nil {
		return nil
	}
	return m.Topics.Inherit(ctx)
}

func recordGapsOfAllTables(ctx context.Context, l *raftstate.Lease) error {
	covered := l.CapturedTables()
	captured := slicesx.WithoutFunc(source.PublishedTables(covered), func(c source.Coverage) bool { return c.Until != "" })

	gaps := slicesx.Map(captured, func(c source.Coverage) source.Gap {
		return source.Gap{Table: c.Table, To: l.Position(), Cause: causeAdopted}
	})
	return l.SaveCapturedTables(ctx, covered, gaps)
}
