package health

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// ProgressLinesOfStore returns a store's work in progress, how its tables are tracked, and the
// results of its last verification and reconciliation.
func ProgressLinesOfStore(s *api.Store) (all []ProgressLine) {
	if f := s.Filling; f != nil {
		a := ProgressLine{Text: "is running its initial load", Share: -1}
		if f.Why == record.WhyRepair {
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
			a.Text, a.Share = a.Text+" of about "+human.WithCommas(f.Total), float64(f.Documents)/float64(f.Total)
		}
		all = append(all, a)
	}
	switch v := s.Verification; {
	case v.IsRunning():
		a := ProgressLine{Text: "is being verified: " + human.Pluralize(int(v.Checked), "document") + " so far", Share: -1}
		if s.Documents > 0 {
			a.Share = min(1, float64(v.Checked)/float64(s.Documents))
		}
		all = append(all, a)
	case v != nil:
		a := ProgressLine{Text: "was verified " + v.Ended.UTC().Format("2006-01-02 15:04 UTC"), Share: -1}
		if !HasUnrepairedDocuments(s) { // unrepaired documents are listed among the problems instead
			a.Text += ": " + FormatVerificationResult(&v.Counts)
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
	return slices.Concat(all, describeStaleness(s), describeLoad(s), describeTableTracking(s.Tables), describeBusyTables(s), describeLastReconciliation(s.Reconciliation))
}

// SingleStoreProblems returns the problems of a store.
func SingleStoreProblems(s *api.Store) (found []Problem) {
	about := "Store " + s.Name
	switch {
	case s.Name == "":
		found = append(found, problemFromLastError(s.LastError, "the stores", "No store is running: ").as("cluster", "all", "stores"))
	case s.Error != "":
		found = append(found, ProblemFromStoreError(s))
	default:
		found = stalenessProblems(s)
	}
	if len(s.Refused) > 0 || s.MoreRefused {
		found = append(found, rejectedDocumentsProblem(s).as("store", s.Name, "rejected"))
	}
	if HasUnrepairedDocuments(s) {
		found = append(found, verificationProblem(s))
	}
	found = slices.Concat(found, throttleProblems(s), reconciliationProblems(s), damageProblems(s), driftProblems(s))
	for _, w := range s.Warnings {
		found = append(found, problemFromLastError(api.LastError{Fault: &w}, "store "+s.Name, about+": "))
	}
	for i := 1; s.PausedSince != nil && i < len(found); i++ {
		found[i].Buttons = nil // the first problem is the pause, which blocks the other commands
	}
	return identifyByText(found, "store", s.Name)
}

// ProblemFromStoreError returns the problem of a store that has an error.
func ProblemFromStoreError(s *api.Store) Problem {
	p := problemFromLastError(s.LastError, "store "+s.Name, "Store "+s.Name+" is waiting: ")
	p.Fix = cmp.Or(p.Fix, fixWait)
	if s.PausedSince != nil {
		p.Buttons = PauseButtons(s)
	}
	return p.blocking(s).as("store", s.Name, "error")
}

func rejectedDocumentsProblem(s *api.Store) Problem {
	b := storeButton("Retry", "The rejected documents will be reloaded from the database and written again.", api.ManageStore{Store: s.Name, Do: "retry"})
	p := Problem{
		What: "Store " + s.Name + " has rejected " + human.Pluralize(len(s.Refused), "document"), Risk: "these documents are missing or stale",
		Fix: "correct the table rows" + causesOfRejection(s.Kind) + "\nthen: " + b.Command, Buttons: []StatusPageButton{b},
	}
	if s.MoreRefused {
		p.What = "Store " + s.Name + " has rejected more than " + human.Pluralize(len(s.Refused), "document")
	}
	if len(s.Refused) > 0 {
		p.Detail = "for example, document " + s.Refused[0].ID + ": " + s.Refused[0].Why
	}
	return p
}

// causesOfRejection lists what else can make this kind of target reject a document.
func causesOfRejection(kind string) string {
	switch kind {
	case "redis":
		return " or the store's query"
	case "postgres":
		return ", the store's query or the target table"
	case "http":
		return ", the store's query or the receiver"
	}
	return ", the store's query or the index mapping"
}

func verificationProblem(s *api.Store) Problem {
	b := storeButton("Repair", "The store is compared with its query again. Wrong documents are rewritten, and extra documents are deleted.",
		api.ManageStore{Store: s.Name, Do: "verify", Repair: true})
	p := Problem{What: "Store " + s.Name + " differs from its query", Detail: FormatVerificationResult(&s.Verification.Counts), Fix: b.Command, Buttons: []StatusPageButton{b}}
	if v := s.Verification; record.HoldSweep.Withholds(v.Checked+v.Extra, v.Checked) {
		p.Fix = "check whether the store's table was emptied by mistake\nonly if the rows were deleted on purpose: " + p.Fix
	}
	return p
}

// HasUnrepairedDocuments reports whether the last verification left wrong documents unrepaired.
// Documents that the target rejected do not count, because a repair would not fix them.
func HasUnrepairedDocuments(s *api.Store) bool {
	v := s.Verification
	if v.Unrepaired() <= 0 {
		return false
	}
	return v.Unrepaired() > int64(len(s.Refused)) || slices.ContainsFunc(v.Examples, func(id string) bool {
		return !slices.ContainsFunc(s.Refused, func(r record.Rejection) bool { return r.ID == id })
	})
}

// FormatVerificationResult formats the result of a verification.
func FormatVerificationResult(c *record.Counts) string {
	if c.Differences() == 0 {
		return "it matches its query (" + human.Pluralize(int(c.Checked), "document") + " checked)"
	}
	text := fmt.Sprintf("%s checked: %s missing, %s different, %s extra",
		human.Pluralize(int(c.Checked), "document"), human.WithCommas(c.Missing), human.WithCommas(c.Different), human.WithCommas(c.Extra))
	if c.Repaired > 0 {
		text += ", " + human.WithCommas(c.Repaired) + " repaired"
	}
	return text + " (examples: " + human.ListUpTo(c.Examples, len(c.Examples)) + ")"
}

// MergedStoreProblems returns the problems of the stores, merged by cause.
func MergedStoreProblems(stores []api.Store) []Problem {
	return mergeByCause(allStoreProblems(&api.Status{Stores: stores}))
}

func allStoreProblems(s *api.Status) (found []Problem) {
	for i := range s.Stores {
		found = append(found, SingleStoreProblems(&s.Stores[i])...)
	}
	found = moveToFront(found, func(p Problem) bool { return p.Urgent })
	if many := api.TooManyStoresWarning(len(s.Stores)); many != nil {
		found = append(found, Problem{What: "The cluster has too many stores", Detail: many.What, Risk: many.Risk, Fix: many.Fix})
	}
	return found
}

// loadingStoreNames returns the names of the stores that are not fully loaded yet.
func loadingStoreNames(s *api.Status) (names []string) {
	for i := range s.Stores {
		if s.Stores[i].State != api.StoreFollowing {
			names = append(names, s.Stores[i].Name)
		}
	}
	return names
}
