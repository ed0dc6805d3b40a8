package query

import (
	"errors"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
)

func TestReplicaPosition_OnlyAnUnsupportedFeatureIsPermanent(t *testing.T) {
	for code, want := range map[string]bool{"0A000": true, "57014": false} {
		if err := classifyPositionError(&pgconn.PgError{Code: code}); errors.Is(err, errors.ErrUnsupported) != want {
			t.Errorf("SQLSTATE %s: got %v, want a permanent refusal: %t", code, err, want)
		}
	}
}
