package installation_test

import (
	"context"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/installation"
	"github.com/kafkasync/kafkasync/internal/control/installation/installationtest"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

func requireName(t *testing.T, name *installation.Name) {
	t.Helper()
	if err := name.Require(t.Context()); err != nil {
		t.Fatalf("got %v, want the name", err)
	}
}

func checkTakenBy(t *testing.T, err error, owner string) {
	t.Helper()
	if kafkasync.ClassOf(err) != kafkasync.Stop || !strings.Contains(err.Error(), "installation "+owner+", on host host-of-"+owner) {
		t.Errorf("got %v, want a stop that names the owner %s", err, owner)
	}
}

func TestName_BelongsToFirstInstallation(t *testing.T) {
	kafka := newKafka()
	production := newState("production")

	requireName(t, production.newName(kafka))
	checkTakenBy(t, newState("staging").newName(kafka).Require(t.Context()), "production")
	requireName(t, production.newName(kafka)) // another node, or a restart
}

// overtaken lets a rival act between a look at the owner topic and the append.
type overtaken struct {
	installation.Kafka

	rival func()
}

func (o overtaken) Append(ctx context.Context, topic string, key, value []byte) error {
	o.rival()
	return o.Kafka.Append(ctx, topic, key, value)
}

func TestName_OnlyOneOfTwoSimultaneousStartsWins(t *testing.T) {
	kafka := newKafka()
	fast := newState("fast")

	slow := newState("slow").newName(overtaken{kafka, func() { requireName(t, fast.newName(kafka)) }})

	checkTakenBy(t, slow.Require(t.Context()), "fast")
	requireName(t, fast.newName(kafka))
}

func TestName_AdoptionStopsFormerOwner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		kafka := newKafka()
		former := newState("former").newName(kafka)
		requireName(t, former)
		go former.Run(t.Context())

		stopped := make(chan error, 1)
		go func() {
			stopped <- former.Guard(t.Context(), func(ctx context.Context) error { return wait.Sleep(ctx, time.Minute) })
		}()

		state := newState("new")
		name := state.newName(kafka)
		checkTakenBy(t, name.Require(t.Context()), "former")
		if err := name.Succeed(t.Context()); err != nil {
			t.Fatal(err)
		}
		if err := name.TakeOver(t.Context()); err != nil {
			t.Fatal(err)
		}

		requireName(t, name)
		checkTakenBy(t, <-stopped, "new")
		checkTakenBy(t, former.Guard(t.Context(), func(context.Context) error { return nil }), "new")
		if got := state.Predecessors(); !slices.Contains(got, "former") {
			t.Errorf("got the predecessors %q, want the former owner among them", got)
		}
	})
}

func TestName_OwnerRestoresDeletedTopicBeforeWaitingRival(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		kafka := newKafka()
		production := newState("production").newName(kafka)
		staging := newState("staging").newName(kafka)
		requireName(t, production)
		checkTakenBy(t, staging.Require(t.Context()), "production")

		kafka.DeleteOwnerTopics()
		checkTakenBy(t, staging.Require(t.Context()), "production")

		go production.Run(t.Context())
		synctest.Wait()
		checkTakenBy(t, newState("later").newName(kafka).Require(t.Context()), "production")
	})
}

func TestName_WorkContinuesWithNoteIfKafkaRefusesTopic(t *testing.T) {
	for refused, failures := range map[string]installationtest.Failures{
		"describing": {Partitions: errDenied},
		"reading":    {Read: errDenied},
		"writing":    {Append: errDenied},
	} {
		kafka := newKafka()
		kafka.Fail(failures)
		name := newState("production").newName(kafka)

		requireName(t, name)
		if got := name.Notes(); len(got) != 1 || !strings.Contains(got[0], "shop.store.owner") {
			t.Errorf("%s: got the notes %q, want one about the topic", refused, got)
		}
	}
}

func TestName_WaitsAfterErrorThatMayPass(t *testing.T) {
	for name, failures := range map[string]installationtest.Failures{
		"the write times out":   {Append: context.DeadlineExceeded},
		"the brokers go away":   {Append: errUnreachable},
		"the token has expired": {Partitions: ck.NewError(ck.ErrSaslAuthenticationFailed, "expired", false)},
		"the new topic is late": {Append: ck.NewError(ck.ErrUnknownTopicOrPart, "unknown", false)},
	} {
		kafka := newKafka()
		kafka.Fail(failures)
		staging := newState("staging").newName(kafka)

		if err := staging.Require(t.Context()); kafkasync.ClassOf(err) != kafkasync.Wait || staging.MayWork() {
			t.Errorf("%s: got %v, and may work: %t; want a wait", name, err, staging.MayWork())
		}

		kafka.Fail(installationtest.Failures{})
		requireName(t, newState("production").newName(kafka))
		checkTakenBy(t, staging.Require(t.Context()), "production")
	}
}

func TestName_FailureOfKafkaChangesNoStanding(t *testing.T) {
	kafka := newKafka()
	production := newState("production").newName(kafka)
	staging := newState("staging").newName(kafka)
	requireName(t, production)
	checkTakenBy(t, staging.Require(t.Context()), "production")

	kafka.Fail(installationtest.Failures{Partitions: errUnreachable})
	if _, err := production.Rival(t.Context()); err == nil || !production.MayWork() {
		t.Errorf("the owner: got %v, and may work: %t; want an error, and work", err, production.MayWork())
	}
	if err := newState("new").newName(kafka).Require(t.Context()); kafkasync.ClassOf(err) != kafkasync.Wait {
		t.Errorf("a new process: got %v, want it to wait", err)
	}

	kafka.Fail(installationtest.Failures{Partitions: errDenied})
	checkTakenBy(t, staging.Require(t.Context()), "production")
}
