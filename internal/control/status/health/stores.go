package health

import (
	"fmt"
	"slices"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// ProgressLinesOfStore returns a store's work in progress, how its tables are tracked, and the
// results of its last verification and reconciliation.
func ProgressLinesOfStore(s *api.Store) (all []ProgressLine) {
	if f := s.Loading; f != nil {
		a := ProgressLine{Text: "is running its initial load", Share: -1}
		if f.Repair {
			a.Text = "is being repaired, because " + f.Why
		} else if f.Why != "" {
			a.Text = "is being reindexed, because " + f.Why
		} else if s.State == api.StoreWaiting {
			a.Text = "cannot finish its initial load yet"
		}

		if f.Documents >= 0 {
			a.Text += ": " + human.Pluralize(int(f.Documents), "document")
		}
		if f.Documents >= 0 && f.Total > f.Documents {
			a.Text += " of about " + human.WithCommas(f.Total)
			a.Share = float64(f.Documents) / float64(f.Total)
		}
		all = append(all, a)
	}

	switch v := s.Verification; {
	case v.IsRunning() && IsHeldUp(s):
		all = append(all, ProgressLine{Text: "cannot continue its verification while it is waiting", Share: -1})
	case v.IsRunning():
		a := ProgressLine{Text: "is being verified: " + human.Pluralize(int(v.Checked), "document") + " so far", Share: -1}
		if s.Documents > 0 {
			a.Share = min(1, float64(v.Checked)/float64(s.Documents))
		}
		all = append(all, a)
	case v != nil:
		a := ProgressLine{Text: "was verified " + v.Ended.UTC().Format("2006-01-02 15:04 UTC"), Share: -1}
		if !s.HasUnrepairedDocuments() { // unrepaired documents are listed among the problems instead
			a.Text += ": " + FormatVerificationResult(v)
		}
		if v.Superseded {
			a.Text += "; a later pass has left nothing to repair"
		}
		all = append(all, a)
	}

	if e := s.Embeddings; e != nil {
		all = append(all, ProgressLine{Share: -1, Text: fmt.Sprintf("has embedded %s with %s (%s cut), and reused %s; %s pending",
			human.Pluralize(int(e.Embedded), "text"), human.Pluralize(int(e.Tokens), "token"), human.WithCommas(int64(e.Cut)),
			human.Pluralize(int(e.Reused), "vector"), human.WithCommas(e.Pending))})
	}

	return slices.Concat(all, describeStaleness(s), describeLoad(s),
		describeTableTracking(s.Tables), describeBusyTables(s), describeLastPass(s.Reconciliation))
}

// IsHeldUp reports whether a store does no work on its live documents.
func IsHeldUp(s *api.Store) bool { return s.State == api.StoreWaiting && !s.Updates.Continue() }

// FormatVerificationResult formats the result of a verification.
func FormatVerificationResult(v *record.Verification) string {
	checked := " (" + human.Pluralize(int(v.Checked), "document") + " checked)"

	var omitted string
	if len(v.Omitted) > 0 {
		omitted = "the result leaves out " + human.DescribeTenants(v.Omitted) + ", for which the query failed"
	}

	switch {
	case v.Differences() > 0 && slices.Contains(v.Examples, api.Hidden):
		return appendIfMissing(v.Summary(), "; ", omitted)
	case v.Differences() > 0:
		return appendIfMissing(v.Summary()+" (examples: "+human.ListUpTo(v.Examples, len(v.Examples))+")", "; ", omitted)
	case omitted != "":
		return omitted + "; the other documents match" + checked
	}
	return "it matches its query" + checked
}

// loadingStoresText returns a clause for the verdict, or "" if all stores are fully loaded. It is
// about those whose documents are incomplete, if there are any.
func loadingStoresText(stores []api.Store) string {
	var incomplete, reindexed []string
	for i := range stores {
		switch s := &stores[i]; {
		case s.State == api.StoreFollowing:
		case s.Loading != nil && !s.Loading.Repair && s.StaleSeconds >= 0 && s.Loading.Why != "":
			reindexed = append(reindexed, s.Name)
		default:
			incomplete = append(incomplete, s.Name)
		}
	}

	switch {
	case len(incomplete) > 1:
		return "stores " + human.ListUpTo(incomplete, 3) + " are still loading"
	case len(incomplete) == 1:
		return "store " + incomplete[0] + " is still loading"
	case len(reindexed) > 1:
		return "stores " + human.ListUpTo(reindexed, 3) + " are being reindexed; their current documents stay readable"
	case len(reindexed) == 1:
		return "store " + reindexed[0] + " is being reindexed; its current documents stay readable"
	}
	return ""
}

// uncheckedStoreNames returns the stores whose spot checks say nothing about their targets.
func uncheckedStoreNames(s *api.Status) (names []string) {
	for i := range s.Stores {
		if s.Stores[i].MayBeDamaged() {
			names = append(names, s.Stores[i].Name)
		}
	}
	return names
}
