package record_test

import (
	"encoding/json"
	"testing"

	"github.com/kafkasync/kafkasync/internal/store/record"
)

// The fields that a process of each release sends in every report, besides its definition.
const (
	reportOfV3  = `"process":"1","ready":true,"verifiable":true`
	reportOfV4  = reportOfV3 + `,"derives":true`
	reportOfV5  = reportOfV4 + `,"analyzed":0`
	reportOfV6  = reportOfV5 + `,"paused":false`
	reportOfV9  = reportOfV6 + `,"knows_tenants":true`
	reportOfV10 = reportOfV9 + `,"conditions":[]`
)

// The fields that a leader of each release sends in every answer, besides the record.
const (
	answerOfV3  = `"in_charge":true,"position":"","unpublished":-1`
	answerOfV4  = answerOfV3 + `,"news":7`
	answerOfV5  = answerOfV4 + `,"background":true,"processes":1,"installation":"ours"`
	answerOfV9  = answerOfV5 + `,"spot_checks":true`
	answerOfV10 = answerOfV9 + `,"keeps_trace":true,"digest":"1f"`
)

func decodeFields[T any](t *testing.T, fields string) *T {
	t.Helper()

	var decoded T
	if err := json.Unmarshal([]byte("{"+fields+"}"), &decoded); err != nil {
		t.Fatal(err)
	}
	return &decoded
}

func TestReport_RevealsReleaseOfProcess(t *testing.T) {
	const setupFailure = `"process":"1","ready":false,"verifiable":false,"trouble":{}`

	tests := []struct {
		name   string
		fields string
		want   int
	}{
		{"v0.3.0", reportOfV3, 0},
		{"v0.4.0", reportOfV4, 4},
		{"v0.5.0", reportOfV5, 5},
		{"v0.6.0 to v0.8.0", reportOfV6, 6},
		{"v0.6.0 during a pause", reportOfV5 + `,"paused":true`, 6},
		{"v0.9.0", reportOfV9, 9},
		{"v0.10.0", reportOfV10, 9},
		{"v0.9.0 without a store", setupFailure, 0},
		{"v0.10.0 without a store", setupFailure + `,"conditions":[]`, 0},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			report := decodeFields[record.Report](t, tt.fields)
			if got := report.Release(); got != tt.want {
				t.Errorf("got the release %d, want %d", got, tt.want)
			}

			report.Upgrade()
			if got := report.Release(); got != tt.want {
				t.Errorf("after Upgrade: got the release %d, want %d", got, tt.want)
			}
		})
	}
}

func TestAnswer_RevealsReleaseOfLeader(t *testing.T) {
	tests := []struct {
		name   string
		fields string
		want   int
	}{
		{"no answer yet", "", 0},
		{"v0.3.0", answerOfV3, 0},
		{"v0.4.0", answerOfV4, 0},
		{"v0.5.0 to v0.8.0", answerOfV5, 5},
		{"v0.9.0", answerOfV9 + `,"knows_tenants":true`, 9},
		{"v0.9.0 beside a node without tenants", answerOfV9, 9},
		{"v0.10.0", answerOfV10 + `,"knows_tenants":true`, 10},
		{"v0.10.0 beside a node without tenants", answerOfV10, 10},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			if got := decodeFields[record.Answer](t, tt.fields).Release(); got != tt.want {
				t.Errorf("got the release %d, want %d", got, tt.want)
			}
		})
	}
}
