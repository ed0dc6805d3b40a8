package postgres_test

import (
	"slices"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source/postgres"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

func TestWildcard_MatchesNoExtensionTableThatRoleMayNotPublish(t *testing.T) {
	tier.Set(t, tier.Integration)
	p := newCheckFixture(t, devtest.Database(t))
	p.runSQL(t, `CREATE EXTENSION citext; CREATE TABLE spatial_ref_sys (srid int PRIMARY KEY);
		ALTER EXTENSION citext ADD TABLE spatial_ref_sys;`)

	newRouter := func(matches ...string) *route.Router {
		rules := slicesx.Map(matches, func(match string) route.Rule { return route.Rule{Match: match} })
		router, err := route.New("shop", rules, route.Encoding{})
		if err != nil {
			t.Fatal(err)
		}
		return router
	}
	errorsOf := func(router *route.Router) []kafkasync.Finding {
		isError := func(f kafkasync.Finding) bool { return f.Severity == kafkasync.SeverityError }
		return slicesx.Filter(postgres.Check(t.Context(), p.cfg, router, p.options), isError)
	}

	if got := errorsOf(newRouter("public.spatial_ref_sys", "public.*")); len(got) == 0 {
		t.Error("with a rule that names the table: got no error, want one")
	}
	if got := errorsOf(newRouter("public.*")); len(got) > 0 {
		t.Errorf("got the errors %+v, want none", got)
	}

	s, _ := sourceWithLog(t, p.cfg.URL, p.cfg.Slot, newRouter("public.*"))
	memory := sourcetest.NewState()
	head, err := s.PrepareFirstStart(t.Context(), memory)
	if err != nil {
		t.Fatal(err)
	}

	r := openRecorder(t, s, head, memory.AfterPipelineRestart())
	if got, problems := covered(r.memory), s.CaptureProblems(); !slices.Equal(got, []string{"public.products"}) || len(problems) > 0 {
		t.Errorf("got the tables %q and the problems %v, want only public.products", got, problems)
	}
}
