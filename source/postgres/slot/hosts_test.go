package slot

import (
	"context"
	"net"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync/source/postgres/server"
)

func TestHostWatch_BacksOffFromRefusedLogin(t *testing.T) {
	conn, err := server.Settings(server.Config{URL: "postgres://cdc@127.0.0.1:1/shop?sslmode=disable"}, "test")
	if err != nil {
		t.Fatal(err)
	}
	logins := 0
	conn.DialFunc = func(context.Context, string, string) (net.Conn, error) {
		logins++
		return nil, &pgconn.PgError{Code: "28P01"}
	}

	w := &HostWatch{Settings: conn}
	began := time.Now()
	for passed := time.Duration(0); passed < time.Hour; passed += hostCheckInterval {
		w.Check(t.Context(), began.Add(passed))
	}

	if logins != 10 {
		t.Errorf("got %d logins in an hour, want 10", logins)
	}
}
