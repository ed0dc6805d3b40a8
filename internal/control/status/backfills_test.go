package status

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/raftstore"
	"github.com/kafkasync/kafkasync/internal/control/roster"
	"github.com/kafkasync/kafkasync/internal/control/supervisor"
	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/raftstate"
	"github.com/kafkasync/kafkasync/source"
)

func TestCountBackfills_GroupsByState(t *testing.T) {
	var fills []raftstate.Backfill
	for i, data := range []string{
		`{"kind":"repair","state":"running"}`, `{"kind":"resend","state":"running"}`, `{"kind":"refresh","state":"running"}`,
		`{"kind":"repair","state":"running","error":"GRANT"}`, `{"kind":"refresh","state":"running","error":"GRANT"}`,
		`{"kind":"resend","state":"paused","error":"GRANT"}`, `{"kind":"resend","state":"done"}`,
		`{"kind":"resend","state":"failed","error":"syntax"}`, `{"kind":"repair","state":"canceled"}`,
	} {
		fills = append(fills, raftstate.Backfill{ID: uint64(i + 1), Revision: 1, Data: data})
	}

	got := countBackfills((&raftstore.Repository{}).Decode(fills))
	if want := (api.BackfillCounts{Running: 2, Waiting: 2, Paused: 1}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestStatus_SuggestsNewBackfillIfRepairOfMissedChangesWasCanceled(t *testing.T) {
	gap := source.Gap{Table: "public.items", From: "1", To: "2", Cause: "a lost slot"}
	for state, want := range map[backfill.State]string{
		backfill.Canceled: "kafkasync backfill start shop --table public.items",
		backfill.Running:  "wait: backfill 7 is resending the table (0 rows so far)",
	} {
		data, err := json.Marshal(backfill.Backfill{
			Table: gap.Table, Kind: backfill.Repair, State: state, Gaps: []source.Gap{gap},
		})
		if err != nil {
			t.Fatal(err)
		}

		var status api.Status
		r := New(Config{
			Pipelines: supervisor.Pipelines{{Name: "shop", Status: pipeline.NewStatus("shop"), Backfills: &raftstore.Repository{Mode: backfill.All}}},
		})
		r.addBackfills(&status, raftstate.Status{
			Pipelines: []raftstate.Pipeline{{
				Name:      "shop",
				Gaps:      []source.Gap{gap},
				Backfills: []raftstate.Backfill{{ID: 7, Revision: 1, Data: string(data)}},
			}},
		})
		if len(status.Gaps) != 1 || status.Gaps[0].Fix != want {
			t.Errorf("%s: got the gaps %+v, want one with %q", state, status.Gaps, want)
		}
	}
}

func TestStatus_ShowsRepairsOfMissedChangesForOneDay(t *testing.T) {
	began := time.Now().Add(-time.Hour)
	gaps := []source.Gap{
		{Table: "public.items", To: "1", Kind: source.GapInitial, Cause: source.CauseInitialSnapshot},
		{Table: "public.items", To: "2", Cause: "a lost slot"},
	}
	for name, tt := range map[string]struct {
		ended, read time.Time
		want        string
	}{
		"no consumer is known to have read it": {began.Add(time.Minute), time.Time{}, api.SentAgain},
		"a consumer has not read it all":       {began.Add(time.Minute), began.Add(30 * time.Second), api.SentAgain},
		"all have read it":                     {began.Add(time.Minute), began.Add(2 * time.Minute), api.Healed},
		"two days ago":                         {began.Add(-48 * time.Hour), began, ""},
	} {
		data, err := json.Marshal(backfill.Backfill{
			Table: "public.items", Kind: backfill.Summary, State: backfill.Done,
			Topic: "items", Gaps: gaps, Rows: 7, Began: began, Ended: tt.ended,
		})
		if err != nil {
			t.Fatal(err)
		}

		r := &Collector{consumers: &consumerMonitor{}}
		r.consumers.read.Store(&roster.Progress{"items": {Read: tt.read}})
		var status api.Status
		r.addBackfills(&status, raftstate.Status{
			Pipelines: []raftstate.Pipeline{{
				Name: "shop", Backfills: []raftstate.Backfill{{ID: 7, Revision: 1, Data: string(data)}},
			}},
		})

		got := ""
		if len(status.Repairs) > 0 {
			got = status.Repairs[0].State
		}
		if got != tt.want || len(status.Repairs) > 1 || len(status.Backfills) != len(status.Repairs) {
			t.Errorf("%s: got %+v and the backfills %+v, want %q", name, status.Repairs, status.Backfills, tt.want)
		}
	}
}

func TestStatus_ShowsBothStagesOfRepair(t *testing.T) {
	gap := source.Gap{Table: "public.items", From: "1", To: "2", Cause: "a lost slot"}
	cooling := backfill.Backfill{
		Table: gap.Table,
		Kind:  backfill.Summary,
		State: backfill.Done,
		Gaps:  []source.Gap{gap},
		Sent:  time.Now(),
		Took:  time.Hour,
	}
	for _, tt := range []struct {
		horizon       source.Horizon
		since, rows   int64
		fix, progress string
	}{
		{
			"5", 0, 0, "wait: backfill 7 is sending the recently changed rows (12 so far)",
			"recently changed rows first (12 so far)",
		},
		{"", 0, 0, "wait: a backfill will resend the table in ", "0 of about 500 rows, after 12 recently changed"},
		{
			"", 1, 120, "wait: backfill 7 is resending the table (120 of",
			"120 of about 500 rows, after 12 recently changed",
		},
	} {
		repair := backfill.Backfill{
			Table: gap.Table, Kind: backfill.Repair, State: backfill.Running,
			Gaps: []source.Gap{gap}, Since: tt.since, Rows: tt.rows, Total: 500,
			Recent: backfill.RecentStage{To: gap.To, Since: tt.horizon, Rows: 12},
		}
		p := raftstate.Pipeline{Name: "shop", Gaps: []source.Gap{gap}}
		for i, one := range []backfill.Backfill{cooling, repair} {
			data, err := json.Marshal(one)
			if err != nil {
				t.Fatal(err)
			}
			p.Backfills = append(p.Backfills, raftstate.Backfill{ID: uint64(6 + i), Revision: 1, Data: string(data)})
		}

		var status api.Status
		r := New(Config{
			Pipelines: supervisor.Pipelines{{Name: "shop", Status: pipeline.NewStatus("shop"), Backfills: &raftstore.Repository{Mode: backfill.All}}},
		})
		r.addBackfills(&status, raftstate.Status{Pipelines: []raftstate.Pipeline{p}})
		fix, progress := status.Gaps[0].Fix, status.Backfills[0].Progress()
		if !strings.HasPrefix(fix, tt.fix) || progress != tt.progress {
			t.Errorf("got %q and %q, want %q and %q", fix, progress, tt.fix, tt.progress)
		}
	}
}
