package migrate

import (
	"bytes"
	"compress/gzip"
	"encoding/base64"
	"encoding/json"
	"errors"
	"io"
	"reflect"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/raftstate/state"
	"github.com/kafkasync/kafkasync/source"
)

func apply(t *testing.T, s *state.State, commands ...state.Command) {
	t.Helper()
	for _, c := range commands {
		if _, err := s.Apply(c); err != nil {
			t.Fatalf("applying %+v: %v", c, err)
		}
	}
}

// migrated returns the state after the commands and the migration. Of each step of the migration,
// it applies only the last command, as if the leader had crashed.
func migrated(t *testing.T, commands ...state.Command) *state.State {
	t.Helper()
	s := state.New()
	apply(t, &s, commands...)

	for range 10 {
		step, err := Plan(&s)
		if err != nil {
			t.Fatal(err)
		}
		if len(step) == 0 {
			return &s
		}
		apply(t, &s, step[len(step)-1])
	}

	t.Fatal("got a migration that does not end")
	return nil
}

func grant(pipeline string) state.Command { return state.GrantLease{Pipeline: pipeline, Holder: "a"} }

func TestPlan_CompletesBackfills(t *testing.T) {
	s := migrated(t, grant("shop"),
		state.SaveBackfill{Pipeline: "shop", Data: `{"table":"t","why":"gap","state":"running","after":"7","error":"denied",
			"gaps":[{"Table":"t","From":"","To":"0/3","Cause":"the rows that were there at the first start"},
			        {"Table":"t","From":"0/4","To":"0/5","Cause":"lost"}]}`},
		state.SaveBackfill{Pipeline: "shop", Data: `{"table":"u","kind":"resend","state":"done"}`},
		state.SaveBackfill{Pipeline: "shop", Data: `unreadable`},
	)
	p := new(state.Lister).Pipelines(s)[0]

	var got backfill.Backfill
	if err := json.Unmarshal([]byte(p.Backfills[0].Data), &got); err != nil {
		t.Fatal(err)
	}
	want := []source.Gap{
		{Table: "t", To: "0/3", Cause: "the rows that were there at the first start", Kind: source.GapInitial},
		{Table: "t", From: "0/4", To: "0/5", Cause: "lost"},
	}
	if !reflect.DeepEqual(got.Gaps, want) || got.After != "7" || got.Fault == nil || got.Fault.What != "denied" {
		t.Errorf("got %+v, want the gaps %+v, the cursor and a fault", got, want)
	}

	if p.Backfills[1].Revision != 1 || p.Backfills[2].Revision != 1 || p.Epoch != 1 {
		t.Errorf("got %+v, want the epoch and the other backfills unchanged", p)
	}
}

func TestPlan_DropsOnlyDefinitionsThatALeaseHasNotKeptCurrent(t *testing.T) {
	var commands []state.Command
	for pipeline, stamp := range map[string]uint64{"rolled-back": 1, "current": 2, "about-to-start": 3} {
		commands = append(commands, grant(pipeline), grant(pipeline),
			state.DefinitionsBucket().Put(pipeline, "tables"), state.DefinitionsEpochBucket().Put(pipeline, stamp))
	}

	s := migrated(t, commands...)

	want := map[string]string{"current": "tables", "about-to-start": "tables"}
	if got := state.DefinitionsBucket().All(s); !reflect.DeepEqual(got, want) {
		t.Errorf("got the definitions %v, want %v", got, want)
	}
	if got := state.DefinitionsEpochBucket().All(s); len(got) > 0 {
		t.Errorf("got the stamps %v, want none", got)
	}
}

func TestPlan_RemovesRowDataFromEvents(t *testing.T) {
	const events = `"events": [
		{"kind": "problem", "text": "the target is down", "detail": "SECRET", "source": "store/search/error"},
		{"kind": "command", "text": "a backfill", "detail": "SECRET"},
		{"kind": "leader", "text": "a new leader", "detail": "term 3"}],
		"open": {"store/search/error": {"since": "1999-12-31T23:00:00Z"}}`

	for journal, wantSecrets := range map[string]int{"{" + events + "}": 0, "{" + events + `, "clean": true}`: 2} {
		var packed bytes.Buffer
		zip := gzip.NewWriter(&packed)
		if _, err := io.WriteString(zip, journal); errors.Join(err, zip.Close()) != nil {
			t.Fatal(err)
		}

		s := migrated(t, state.EventsBucket().Put(state.EventsKey, base64.StdEncoding.EncodeToString(packed.Bytes())))

		stored, _ := decodeJournal(state.EventsBucket().Get(s, state.EventsKey))
		got, err := json.Marshal(stored)
		if err != nil || strings.Count(string(got), "SECRET") != wantSecrets {
			t.Errorf("got %s, %v, want %d details of problems and commands", got, err, wantSecrets)
		}
		for _, kept := range []string{"the target is down", "a backfill", "term 3", `"source"`, "1999-12-31"} {
			if !strings.Contains(string(got), kept) {
				t.Errorf("got %s, want it to keep %s", got, kept)
			}
		}
	}
}
