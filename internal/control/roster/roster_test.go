package roster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/sink/kafka"
)

// The commit metadata of package consumer.
const fromEarliest, fromLatest = "1 id 3 0", "1 id 3 946684800000"

// fixture is the Raft state and the Kafka of a Roster.
type fixture struct {
	t      *testing.T
	roster *Roster

	stored string
	writes int

	published map[string]bool
	gone      map[string]bool
	vacant    map[string]bool
	listed    []kafka.Group
	others    kafka.GroupListing // an unlisted group that is not in there has no offsets
	backfills []backfill.Backfill

	moreTables  []table // of the topic b; each topic also has a table of its name
	compacted   bool
	rebuildsAll bool     // the pipeline has backfill: all
	rebuilt     []string // the tables of the automatic rebuilds
	rebuildErr  error

	unwatched Unwatched // according to the last poll
}

func withRoster(t *testing.T, test func(f *fixture)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		f := &fixture{t: t, published: map[string]bool{"a": true, "b": true}}
		f.changeLeader()
		test(f)
	})
}

func (f *fixture) changeLeader() {
	f.roster = &Roster{LastingAfter: LastingAfter, store: f, newRebuilder: func() rebuilder { return f }, log: slog.New(slog.DiscardHandler)}
}

func (*fixture) ConfirmLeadership(context.Context) error { return nil }

func (f *fixture) Consumers() string { return f.stored }

func (f *fixture) SaveConsumers(_ context.Context, encoded string) error {
	f.stored = encoded
	f.writes++
	return nil
}

func groupOf(name, metadata string, running bool) kafka.Group {
	return kafka.Group{
		Name:    name,
		Running: running,
		Topics:  []kafka.GroupTopic{topicOf("a", metadata), topicOf("b", metadata)},
	}
}

func topicOf(name, metadata string) kafka.GroupTopic {
	t := kafka.GroupTopic{Topic: name}
	if report, ok := group.ParseReport(metadata); ok {
		t.Reports = map[int32]group.Report{0: report}
	}
	return t
}

// poll lets Kafka list the groups for a time.
func (f *fixture) poll(d time.Duration, groups ...kafka.Group) {
	f.t.Helper()
	f.listed = groups

	for end := time.Now().Add(d); time.Now().Before(end); <-time.After(PollEvery) {
		poll := &Poll{GroupListing: f.list(), Published: f.published, Gone: f.gone, Vacant: f.vacant}

		var err error
		f.unwatched, err = f.roster.Update(f.t.Context(), poll)
		if err != nil {
			f.t.Fatal(err)
		}
	}
}

func (f *fixture) list() kafka.GroupListing {
	listing := f.others
	listing.Groups = f.listed
	listing.Missing = map[string]bool{}

	for _, name := range f.roster.Names() {
		isListed := slices.ContainsFunc(f.listed, func(g kafka.Group) bool { return g.Name == name })
		if !isListed && !slices.Contains(listing.Denied, name) && !slices.Contains(listing.Unanswered, name) {
			listing.Missing[name] = f.others.Missing[name]
		}
	}
	return listing
}

// expire lets a group run for a time, stop, and lose its offsets.
func (f *fixture) expire(name, metadata string, runs time.Duration) {
	f.t.Helper()
	f.poll(runs, groupOf(name, metadata, true))
	f.poll(time.Minute, groupOf(name, metadata, false))
	f.poll(time.Minute)
}

func (f *fixture) forgetIndexer() {
	f.t.Helper()
	if _, err := f.roster.Forget(f.t.Context(), "indexer"); err != nil {
		f.t.Fatal(err)
	}
}

func (f *fixture) expectReport(want string) {
	f.t.Helper()

	var got []string
	for _, c := range f.roster.Expired() {
		got = append(got, c.Group+map[bool]string{true: " returned"}[c.Returned])
	}
	if got := strings.Join(got, ", "); got != want {
		f.t.Fatalf("got the report %q, want %q", got, want)
	}
}

func TestRoster_ReportsOnlyLastingGroups(t *testing.T) {
	const long = 2 * time.Hour

	for _, c := range []struct {
		name, metadata string
		runs           time.Duration
		reported       bool
	}{
		{"indexer", fromEarliest, time.Second, true},
		{"indexer-20261121", fromEarliest, time.Second, true},
		{"mailer", fromLatest, long, true},
		{"karafka", "", long, true},
		{"trial", fromLatest, 10 * time.Minute, false},
		{"debug", "", 10 * time.Minute, false},
		{"console-consumer-4711", "", long, false},
		{"anonymous.0b9e5a52-7c1d-4f0e-9a3b-5d2c8e7f6a41", "", long, false},
		{"cache-7d9f8b6c54-x2x4z", fromEarliest, long, false},
		{"shop-store-search-20261121-103000", fromEarliest, long, false},
		{"staging-delayer-300000", "", long, false},
		{"\xff", fromEarliest, time.Second, false},
		{strings.Repeat("x", maxGroupName+1), fromEarliest, time.Second, false},
	} {
		withRoster(t, func(f *fixture) {
			f.expire(c.name, c.metadata, c.runs)
			f.expectReport(map[bool]string{true: c.name}[c.reported])
		})
	}
}

func TestRoster_RemembersGroupThatCommitsWithoutMembers(t *testing.T) {
	withRoster(t, func(f *fixture) {
		for run := range int64(3) {
			nightly := groupOf("nightly", "", false)
			nightly.Topics[0].Done = run
			f.poll(LastingAfter, nightly)
		}

		f.poll(time.Minute)
		f.expectReport("nightly")
	})
}

func TestRoster_ReportsUntilAllTopicsAreResent(t *testing.T) {
	withRoster(t, func(f *fixture) {
		running := groupOf("indexer", fromEarliest, true)
		resend := func(topic string, edit func(*backfill.Backfill)) {
			b := backfill.Backfill{
				Table: topic, For: "indexer", Kind: backfill.Rebuild, State: backfill.Done, Began: time.Now(),
			}
			edit(&b)
			f.backfills = append(f.backfills, b)
			f.poll(time.Minute, f.listed...)
		}
		unchanged := func(*backfill.Backfill) {}

		f.expire("indexer", fromEarliest, time.Minute)
		resend("b", unchanged) // could expire before the consumer starts
		f.changeLeader()
		f.poll(time.Hour)
		f.expectReport("indexer")

		f.poll(time.Minute, running)
		f.changeLeader()
		resend("a", unchanged)
		f.expectReport("indexer returned")

		for _, edit := range []func(*backfill.Backfill){
			func(b *backfill.Backfill) { b.Kind = backfill.Filtered },
			func(b *backfill.Backfill) { b.For = "other" },
			func(b *backfill.Backfill) { b.Kind, b.For = backfill.Resend, "" },
			func(b *backfill.Backfill) { b.State = backfill.Canceled },
			func(b *backfill.Backfill) { b.State = backfill.Running },
		} {
			resend("b", edit)
			f.expectReport("indexer returned")
		}

		f.backfills = nil // ended and pruned
		f.poll(time.Minute, running)
		f.expectReport("")

		f.expire("indexer", fromEarliest, time.Minute)
		f.poll(time.Minute, running)
		f.expectReport("indexer returned")
	})
}

func TestRoster_ForgetEndsOrPreventsReport(t *testing.T) {
	withRoster(t, func(f *fixture) {
		running := groupOf("indexer", fromEarliest, true)

		f.expire("indexer", fromEarliest, time.Minute)
		f.poll(time.Minute, running)
		f.forgetIndexer()
		f.poll(time.Hour, running)
		f.expectReport("")

		f.expire("indexer", fromEarliest, time.Minute)
		f.expectReport("indexer")
		f.forgetIndexer()
		f.expectReport("")

		f.poll(time.Hour, running)
		f.forgetIndexer()
		f.expire("indexer", fromEarliest, time.Minute) // until its session times out
		f.expectReport("")

		_, err := f.roster.Forget(t.Context(), "indexer")
		if refusal, ok := errors.AsType[*api.Refusal](err); !ok || refusal.Code != api.NotFound {
			t.Errorf("got %v, want the group not found", err)
		}
	})
}

func TestRoster_TakesUnlistedGroupForExpiredOnlyWithProof(t *testing.T) {
	withRoster(t, func(f *fixture) {
		f.poll(time.Minute, groupOf("indexer", fromEarliest, false))

		f.others = kafka.GroupListing{Unanswered: []string{"indexer"}}
		f.poll(time.Minute)
		f.expectReport("")

		f.others = kafka.GroupListing{Denied: []string{"indexer"}}
		f.poll(time.Minute)
		f.expectReport("")

		f.others = kafka.GroupListing{}
		f.poll(time.Minute)
		f.expectReport("indexer")
	})
}

func TestRoster_NamesDeniedGroupUntilItIsForgotten(t *testing.T) {
	withRoster(t, func(f *fixture) {
		f.poll(time.Minute, groupOf("indexer", fromEarliest, true))

		f.others.Denied = []string{"trial", "indexer"}
		f.poll(time.Minute)
		if want := []string{"indexer"}; !slices.Equal(f.unwatched.Denied, want) {
			t.Errorf("got the denied groups %q, want %q", f.unwatched.Denied, want)
		}

		f.forgetIndexer()
		f.poll(time.Minute)
		if len(f.unwatched.Denied) > 0 || len(f.roster.Names()) > 0 {
			t.Errorf("got %q denied and %q remembered, want none", f.unwatched.Denied, f.roster.Names())
		}
	})
}

func TestRoster_IgnoresGroupThatIsDeletedAsItStops(t *testing.T) {
	withRoster(t, func(f *fixture) {
		running := groupOf("indexer", fromEarliest, true)

		f.poll(time.Minute, running)
		f.poll(time.Minute)
		f.expectReport("")

		f.poll(time.Minute, running)
		<-time.After(8 * 24 * time.Hour) // in which Kafka is unreachable
		f.poll(time.Minute)
		f.expectReport("indexer")
	})
}

func TestRoster_IsBoundedAndWrittenOnlyForChanges(t *testing.T) {
	withRoster(t, func(f *fixture) {
		f.stored = "corrupt"

		var groups []kafka.Group
		for i := range maxGroups + 5 {
			groups = append(groups, groupOf(fmt.Sprint("group", i), fromEarliest, true))
		}
		f.poll(time.Minute, groups...)

		if got := len(f.roster.load()); got != maxGroups || f.writes != 1 {
			t.Errorf("got %d groups after %d writes, want %d after 1", got, f.writes, maxGroups)
		}
		if f.unwatched.Unremembered != 5 {
			t.Errorf("got %d groups that did not fit, want 5", f.unwatched.Unremembered)
		}
	})
}

func TestRoster_BoundsItsTopics(t *testing.T) {
	withRoster(t, func(f *fixture) {
		wide := kafka.Group{Name: "indexer"}
		for i := range maxTopics + 1 {
			name := fmt.Sprintf("t%06d", i)
			f.published[name] = true
			wide.Topics = append(wide.Topics, topicOf(name, fromEarliest))
		}
		f.poll(PollEvery, wide)

		if got := len(f.roster.load()["indexer"].Topics); got != maxTopics || f.unwatched.Unremembered != 1 {
			t.Errorf("got %d topics, and %d groups that did not fit, want %d and 1",
				got, f.unwatched.Unremembered, maxTopics)
		}
	})
}

func TestRoster_ContinuesEntriesWithoutTopics(t *testing.T) {
	withRoster(t, func(f *fixture) {
		f.stored = `{"away":{"expired":"1999-12-01T00:00:00Z"},"back":{"expired":"1999-12-01T00:00:00Z","returned":"1999-12-02T00:00:00Z"},` +
			`"gone":{},"moved":{},"retired":{"retired":"1999-12-01T00:00:00Z"},"well":{}}`
		f.others.Missing = map[string]bool{"moved": true}
		groups := []kafka.Group{groupOf("back", "", true), groupOf("well", "", true)}

		f.poll(time.Minute, groups...)
		f.expectReport("away, back returned, gone")

		f.resend("back", "a", "b")
		f.expectReport("away, gone")
		if got, want := f.roster.Names(), []string{"away", "back", "gone", "well"}; !slices.Equal(got, want) {
			t.Errorf("got the groups %q, want %q", got, want)
		}
	})
}
