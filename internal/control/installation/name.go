package installation

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/sink"
)

const (
	// lookEvery is about how long a former owner keeps working after an adoption.
	lookEvery = 10 * time.Second
	// retryRefusedEvery is longer, because each attempt opens a producer, and the brokers log it.
	retryRefusedEvery = 5 * time.Minute
	// appendTimeout limits the creation of the owner topic and the write.
	appendTimeout = 10 * time.Second
	// maxProposals bounds the appends of one look. A broker may not know a new topic at once.
	maxProposals = 3
)

// unnamed is the installation in the messages of releases before format 13.
const unnamed = ""

// Identity is the installation's replicated identity. It is implemented by *raftstate.Node.
type Identity interface {
	InstallationID() string
	Predecessors() []string
	AddPredecessors(ctx context.Context, ids []string) error
}

// NameConfig holds the parts of a Name.
type NameConfig struct {
	Name  string // the config file's
	Host  string // this machine's
	Raft  Identity
	Kafka Kafka // nil with the embedded broker, which no other installation can reach

	Logger *slog.Logger
}

// Name is one node's knowledge of who owns the config file's name. Each node reads the owner topic
// itself: all of them run delayers, and a failover must not wait for Kafka.
type Name struct {
	cfg NameConfig

	looking chan struct{} // a semaphore, held for topic
	topic   ownerTopic

	known atomic.Pointer[standing]
	lost  wait.Signal
}

// standing is the outcome of the last look that had one. It is zero before that.
type standing struct {
	mayWork bool
	rival   Owner // zero unless another installation owns the name
	refusal error // why Kafka has no record of us, although we work
}

// NewName returns a Name; it starts nothing.
func NewName(cfg NameConfig) *Name {
	n := &Name{cfg: cfg, looking: make(chan struct{}, 1), topic: ownerTopic{name: OwnerTopic(cfg.Name)}}
	n.known.Store(&standing{mayWork: cfg.Kafka == nil})
	return n
}

// Run takes the name if it is vacant, and watches for an adoption, until ctx ends.
func (n *Name) Run(ctx context.Context) {
	if n.cfg.Kafka == nil {
		return
	}

	for again := true; again; again = wait.For(ctx, n.pauseBetweenLooks()) {
		if err := n.look(ctx); err != nil {
			n.cfg.Logger.DebugContext(ctx, "the owner of the name is not known", "err", err) // the pipelines report it
		}
	}
}

func (n *Name) pauseBetweenLooks() time.Duration {
	if n.known.Load().refusal != nil {
		return retryRefusedEvery
	}
	return lookEvery
}

// MayWork reports whether the installation is known to own the name, or cannot find out.
func (n *Name) MayWork() bool { return n.known.Load().mayWork }

// IsTaken reports whether another installation is known to own the name.
func (n *Name) IsTaken() bool { return n.known.Load().rival != Owner{} }

// Notes says why a copy of the config file would go unnoticed, if it would.
func (n *Name) Notes() []string {
	if n.known.Load().refusal == nil {
		return nil
	}
	return []string{unprotectedNote(n.cfg.Name)}
}

// Require returns nil if the installation may work, and a fault of class Stop if the name is taken.
// It asks Kafka unless the answer is known to be nil.
func (n *Name) Require(ctx context.Context) error {
	if n.MayWork() {
		return nil
	}

	err := n.look(ctx)
	switch now := n.known.Load(); {
	case now.mayWork:
		return nil
	case now.rival != Owner{}:
		return nameTakenFault(n.cfg.Name, now.rival)
	}
	return err
}

// Guard calls run unless the name is known to be taken, and cancels it with that fault when another
// installation adopts the name. run must call Require before it writes to Kafka.
func (n *Name) Guard(ctx context.Context, run func(context.Context) error) error {
	lost := n.lost.Next()
	if n.IsTaken() {
		if err := n.Require(ctx); err != nil {
			return err
		}
	}

	var watching sync.WaitGroup
	defer watching.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	watching.Go(func() {
		select {
		case <-lost:
			cancel(nameTakenFault(n.cfg.Name, n.known.Load().rival))
		case <-ctx.Done():
		}
	})

	err := run(ctx)
	if wait.IsClosed(lost) {
		<-ctx.Done()
		return context.Cause(ctx)
	}
	return err
}

// Rival returns the other installation that owns the name now, which is zero if there is none.
func (n *Name) Rival(ctx context.Context) (Owner, error) {
	if n.cfg.Kafka == nil {
		return Owner{}, nil
	}

	err := n.look(ctx)
	return n.known.Load().rival, err
}

// Succeed makes the messages of the name's owners so far count as ours. Only the leader may call it.
func (n *Name) Succeed(ctx context.Context) error {
	if n.cfg.Kafka == nil {
		return nil
	}

	release, err := wait.Acquire(ctx, n.looking, nil)
	if err != nil {
		return err
	}
	defer release()

	former := slicesx.Map(n.topic.owners, func(o Owner) string { return o.Installation })
	return n.cfg.Raft.AddPredecessors(ctx, append(former, unnamed))
}

// TakeOver takes the name from its rival.
func (n *Name) TakeOver(ctx context.Context) error {
	release, err := wait.Acquire(ctx, n.looking, nil)
	if err != nil {
		return err
	}
	defer release()

	if err := n.takeIf(ctx, func() bool { return true }); err != nil {
		return fmt.Errorf("taking over the name %s: %w", n.cfg.Name, err)
	}
	n.setStanding(ctx, standing{mayWork: true})
	return nil
}

// look updates the standing. It keeps the last one after a transient error.
func (n *Name) look(ctx context.Context) error {
	if err := wait.Until(ctx, func() (bool, error) { return n.cfg.Raft.InstallationID() != "", nil }); err != nil {
		return err
	}

	release, err := wait.Acquire(ctx, n.looking, nil)
	if err != nil {
		return err
	}
	defer release()

	// The owner restores a record that is gone. An installation that waits must not be faster.
	isFree := func() bool { return n.topic.current() == Owner{} && !n.IsTaken() }
	err = n.takeIf(ctx, isFree)

	switch owner := n.topic.current(); {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case err != nil && isRefusal(err) && !n.IsTaken():
		n.setStanding(ctx, standing{mayWork: true, refusal: err})
	case err != nil:
		return ownerUnknownFault(n.cfg.Name, err)
	case owner.Installation == n.cfg.Raft.InstallationID():
		n.setStanding(ctx, standing{mayWork: true})
	case owner != Owner{}:
		n.setStanding(ctx, standing{rival: owner})
	}
	return nil
}

// isRefusal reports whether Kafka denies the owner topic for good. After any other error, such as a
// timeout or an expired token, the next attempt may reveal another owner.
func isRefusal(err error) bool {
	isDenied := rdkafka.IsConclusive(err) && !rdkafka.IsAuthFailure(err)
	return isDenied || errors.Is(err, sink.ErrMayNotCreate)
}

// takeIf reads the owner topic, and makes this installation the owner if mayTake allows that.
func (n *Name) takeIf(ctx context.Context, mayTake func() bool) error {
	id := n.cfg.Raft.InstallationID()
	for proposals := 0; ; proposals++ {
		if err := n.topic.refresh(ctx, n.cfg.Kafka); err != nil {
			return err
		}
		if n.topic.current().Installation == id || !mayTake() {
			return nil
		}
		if proposals == maxProposals {
			return fmt.Errorf("topic %s does not show the record that was just written", n.topic.name)
		}

		appending, cancel := context.WithTimeout(ctx, appendTimeout)
		err := n.topic.propose(appending, n.cfg.Kafka, id, n.cfg.Host)
		cancel()
		if err != nil {
			return fmt.Errorf("writing the owner: %w", err)
		}
	}
}

func (n *Name) setStanding(ctx context.Context, now standing) {
	before := n.known.Swap(&now)

	if before.mayWork && !now.mayWork {
		n.lost.Broadcast()
	}
	if before.refusal == nil && now.refusal != nil {
		n.cfg.Logger.InfoContext(ctx, "Kafka does not record who owns the name", "topic", n.topic.name, "err", now.refusal)
	}
}
