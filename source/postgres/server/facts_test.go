package server

import (
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
)

func TestRequireLogicalWAL_AcceptsReplicaFromPostgres19On(t *testing.T) {
	for _, c := range []struct {
		version  int
		level    string
		accepted bool
	}{
		{180006, "logical", true},
		{180006, "replica", false},
		{190000, "logical", true},
		{190000, "replica", true},
		{190000, "minimal", false},
	} {
		facts := Facts{Version: c.version, WALLevel: c.level}
		if got := facts.RequireLogicalWAL(); (got == nil) != c.accepted {
			t.Errorf("%d with %s: got %v, want it accepted: %t", c.version, c.level, got, c.accepted)
		}
	}
}

func TestRequireOutputPlugin_NeedsPgoutputInTheList(t *testing.T) {
	for list, accepted := range map[string]bool{
		"pgoutput, test_decoding": true, `wal2json, "pgoutput"`: true,
		"": false, "wal2json": false, "pgoutput2": false,
	} {
		facts := Facts{plugins: &list}
		if got := facts.RequireOutputPlugin(); (got == nil) != accepted {
			t.Errorf("%q: got %v, want it accepted: %t", list, got, accepted)
		}
	}

	if got := new(Facts).RequireOutputPlugin(); got != nil {
		t.Errorf("got %v for an unknown list, want no fault", got)
	}
}

func TestClassify_NamesSettingThatRefusesPlugin(t *testing.T) {
	refusal := &pgconn.PgError{Code: "42501", Message: "translated", Hint: `translated "output_plugin_libraries"`}
	if got := Classify(refusal, "creating the slot").Error(); !strings.Contains(got, "add pgoutput to the list") {
		t.Errorf("got %q, want the advice to add pgoutput", got)
	}
}
