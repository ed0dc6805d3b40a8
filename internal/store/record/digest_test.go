package record_test

import (
	"testing"

	"github.com/kafkasync/kafkasync/internal/store/record"
)

func TestAnswer_CarriesRecordOnlyIfItHasChanged(t *testing.T) {
	var last record.Answer
	for i, step := range []struct {
		rows            int64
		oldLeader, sent bool
	}{
		{rows: 1, sent: true},
		{rows: 1},
		{rows: 1},
		{rows: 2, sent: true},
		{rows: 3, oldLeader: true, sent: true},
		{rows: 4, oldLeader: true, sent: true},
		{rows: 2, sent: true},
	} {
		answer := record.Answer{Record: record.Record{Rows: step.rows}}
		if !step.oldLeader {
			answer.OmitKnownRecord(&record.Report{Has: last.Digest})
		}
		sent := answer.Record.Rows != 0

		answer.RestoreKnownRecord(&last)
		if sent != step.sent || answer.Record.Rows != step.rows {
			t.Errorf("step %d: got %d rows and sent = %t, want %+v", i, answer.Record.Rows, sent, step)
		}
		last = answer
	}
}
