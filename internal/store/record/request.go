package record

import (
	"slices"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// RequestKind is something that the leader wants from a store's process in charge.
type RequestKind string

// The kinds of the leader's requests.
const (
	// ToCatchUp is for a 'store wait': apply all messages that Kafka has, and make the documents
	// searchable.
	ToCatchUp RequestKind = "catch_up"
	// ToDrain precedes the shutdown of the embedded broker: apply all remaining messages. The
	// documents need not be searchable yet, or have their vectors.
	ToDrain RequestKind = "drain"
	// ToAnalyze is for a 'store wait': determine again which tables the live generation's query reads.
	ToAnalyze RequestKind = "analyze"
	// ToSpotCheck is for a strict 'store wait': run a spot check, and record its finding.
	ToSpotCheck RequestKind = "spot_check"
	// ToHurry has the ID of the last pass that a 'store wait' needs: run all passes up to that one at
	// full speed, within a limit for the whole pipeline. The record shows their end.
	ToHurry RequestKind = "hurry"
	// ToExplain is a 'store explain'. Report.Explained has the response.
	ToExplain RequestKind = "explain"
)

// LeaderRequest is a request in an Answer. The leader contacts no process, so it repeats the request
// in each answer, until a newer one of the same kind replaces it.
type LeaderRequest struct {
	Kind    RequestKind     `json:"kind"`
	ID      int64           `json:"id"` // 0: there is no request
	Explain *ExplainRequest `json:"explain,omitempty"`
}

// LeaderRequests has at most one request of each kind. It is never changed in place.
type LeaderRequests []LeaderRequest

// Of returns the request of a kind, or the zero value.
func (rs LeaderRequests) Of(kind RequestKind) LeaderRequest {
	if at := slices.IndexFunc(rs, func(r LeaderRequest) bool { return r.Kind == kind }); at >= 0 {
		return rs[at]
	}
	return LeaderRequest{}
}

// With returns a list in which r replaces the request of its kind. Without an ID, r withdraws it.
func (rs LeaderRequests) With(r LeaderRequest) LeaderRequests {
	others := slicesx.Filter(rs, func(other LeaderRequest) bool { return other.Kind != r.Kind })
	if r.ID == 0 {
		return others
	}
	return append(others, r)
}

// IsOpen reports whether there is a request, and it is not among the served ones.
func (r LeaderRequest) IsOpen(served LeaderRequests) bool {
	return r.ID != 0 && r.ID != served.Of(r.Kind).ID
}

// IsHurried reports whether a 'store wait' needs the pass with an ID.
func (a *Answer) IsHurried(pass int) bool { return a.Requests.Of(ToHurry).ID >= int64(pass) }
