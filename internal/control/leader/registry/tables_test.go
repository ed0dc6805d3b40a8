package registry

import (
	"errors"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/supervisor"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source"
)

type troubledServer struct {
	source.Server

	problems map[string]error
}

func (s troubledServer) CaptureProblems() map[string]error { return s.problems }

func TestUncapturedTenants_IgnoreProblemsThatLeaveStoresAlone(t *testing.T) {
	gen := new(record.Generation)
	gen.Definition.Table = "t_*.products"
	gen.Definition.Tenants = &source.Tenants{Match: "t_*"}

	server := troubledServer{problems: map[string]error{
		"t_a.products": &kafkasync.Fault{Err: source.ErrMayBeDemoted},
		"t_b.products": errors.New("no key"),
		"t_c.products": source.RulesOnlyError{Err: errors.New("a hypertable")},
	}}

	if got := UncapturedTenants(gen, &supervisor.Pipeline{Source: server}); len(got) != 1 || got["t_b"] == nil {
		t.Errorf("got %v, want only t_b", got)
	}
}
