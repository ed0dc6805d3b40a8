package server

import (
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
)

func TestLoginFault_SaysThatPasswordEndsWithLineBreak(t *testing.T) {
	for password, want := range map[string]bool{"hunter2\n": true, "hunter2": false} {
		got := loginFault(&pgconn.PgError{Code: "28P01"}, &pgconn.Config{User: "cdc", Password: password}).Error()

		if strings.Contains(got, "ends with a line break") != want || strings.Contains(got, "hunter2") {
			t.Errorf("%q: got %q, want no password, and the line break mentioned: %t", password, got, want)
		}
	}
}
