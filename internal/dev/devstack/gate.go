package devstack

import (
	"context"
	"fmt"
	"os"
)

// GateVariable is the environment variable that `make test` sets for its tests. With it, a server
// starts only under a context from WithPermit, so that no test slows down the gate unnoticed.
const GateVariable = "DEVTEST_GATE"

type permitKey struct{}

// WithPermit returns a context under which servers start in the gate too. Tests get their servers
// from package devtest, which decides who gets a permit.
func WithPermit(ctx context.Context) context.Context {
	return context.WithValue(ctx, permitKey{}, true)
}

func checkPermit(ctx context.Context, server string) error {
	if os.Getenv(GateVariable) == "" || ctx.Value(permitKey{}) != nil {
		return nil
	}
	return fmt.Errorf("the gate refuses a private %s: use a shared server, or put this test into an area of make slow", server)
}
