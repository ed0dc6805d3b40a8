package findings_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/findings"
)

func TestNearestName_PicksSmallestEditDistance(t *testing.T) {
	names := []string{"public.products", "public.product_tags", "sales.orders"}

	for name, want := range map[string]string{
		"public.prodcuts": "public.products",
		"public.Products": "public.products",
		"sale.order":      "sales.orders",
		"a.b":             "",
		"":                "",
	} {
		if got := findings.NearestName(name, names); got != want {
			t.Errorf("%q: got %q, want %q", name, got, want)
		}
	}
}

func TestList_CheckWithProblemIsNotListedAsPassed(t *testing.T) {
	var l findings.List
	l.Okf("A1", "all is well")
	l.Okf("A2", "%s is well", "this")
	l.Warnf("A1", "why", "fix", "%d is wrong", 7)
	l.Hintf("A1", "", "", "passed after all")
	l.Errorf("A3", "why", "fix", "broken")
	l.Hintf("A4", "why", "fix", "could be better")
	l.Okf("A4", "is as good as can be")

	var got []string
	for _, f := range l.All() {
		got = append(got, fmt.Sprintf("%s %s %s", f.ID, f.Severity, f.What))
	}

	want := "A1 warning 7 is wrong|A3 error broken|A2 ok this is well|A4 ok could be better"
	if text := strings.Join(got, "|"); text != want {
		t.Errorf("got %s, want %s", text, want)
	}

	if !l.HasProblem("A9", "A3") {
		t.Error("A9 or A3: got no problem, want one")
	}
	if l.HasProblem("A2") {
		t.Error("A2: got a problem, want none")
	}
}

func TestReportFailure_ConvertsErrorToFinding(t *testing.T) {
	fillPlaceholders := func(fix string) string { return strings.ReplaceAll(fix, "PIPELINE", "shop") }
	fault := &kafkasync.Fault{What: "gone", Err: errors.New("1236"), Fix: "recover PIPELINE"}

	var l findings.List
	l.ReportFailure("A1", errors.New("no route"), fillPlaceholders)
	l.ReportFailure("A2", fmt.Errorf("asking: %w", fault), fillPlaceholders)

	want := []kafkasync.Finding{
		{ID: "A1", Severity: kafkasync.SeverityError, What: "no route", Fix: "run kafkasync check again"},
		{ID: "A2", Severity: kafkasync.SeverityError, What: "gone", Why: "1236", Fix: "recover shop"},
	}
	if got := l.All(); !slices.Equal(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestJoinNames_TruncatesLongList(t *testing.T) {
	long := slices.Repeat([]string{"t"}, 53)

	if got := findings.JoinNames(long); !strings.HasSuffix(got, "t, t and 3 more") {
		t.Errorf("got %q, want a list that ends with 3 more", got)
	}
	if got := findings.JoinNames(long[:2]); got != "t, t" {
		t.Errorf("got %q, want %q", got, "t, t")
	}
}

func TestList_SetsSubjectOfTables(t *testing.T) {
	fault := new(kafkasync.Fault{Kind: "k", What: "wrong"}).WithFix("skip it" + step.Instead(", or ") + "mend it")

	var l findings.List
	l.Warnf("A1", "why", "fix", "column %s of %s is wrong", "c", findings.Table("s.a"))
	l.Errorf("A2", "why", "fix", "%s is no table", "s.b")
	l.WarnOfFault("A3", "s.c", "why", fault)
	l.ReportTableFailure("A4", "s.d", fault, strings.Clone)
	l.Hintf("A5", "why", "fix", "%s could be better", findings.Table("s.e"))

	var got []string
	for _, f := range l.All() {
		toPublish, _ := faults.WithoutSkipping(f.FixSteps())
		got = append(got, fmt.Sprintf("%s/%s/%s", f.Subject, f.Kind, toPublish))
	}
	if want := []string{"s.a//fix", "//fix", "s.c/k/mend it", "s.d/k/mend it", "s.e//fix"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
