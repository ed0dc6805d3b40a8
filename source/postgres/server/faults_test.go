package server

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

func TestClassifyError_ClassifiesServerErrorsBySQLState(t *testing.T) {
	for _, test := range []struct {
		name  string
		err   pgconn.PgError
		class kafkasync.Class
		what  string
	}{
		{"slot in use", pgconn.PgError{Code: "55006", Routine: "ReplicationSlotAcquire"}, kafkasync.Wait, "in use by another process"},
		{"no free slot", pgconn.PgError{Code: "53400", Routine: "ReplicationSlotCreate"}, kafkasync.Wait, "all replication slots are in use"},
		{"temp_file_limit", pgconn.PgError{Code: "53400", Routine: "FileWriteV"}, kafkasync.Wait, "exceeds a limit"},
		{"no free walsender", pgconn.PgError{Code: "53300"}, kafkasync.Wait, "no free connection or walsender"},
		{
			"wal_level",
			pgconn.PgError{Code: "55000", Message: "logical decoding requires wal_level >= logical"},
			kafkasync.Wait, "logical decoding",
		},
		{
			"wal_level, German",
			pgconn.PgError{Code: "55000", Message: "logische Dekodierung erfordert wal_level >= logical"},
			kafkasync.Wait, "logical decoding",
		},
		{
			"slot invalidated, 14 to 16",
			pgconn.PgError{
				Code: "55000", Message: `cannot read from logical replication slot "s"`,
				Detail: "This slot has been invalidated because it exceeded the maximum reserved size.",
			},
			kafkasync.Stop, "invalidated (This slot has been invalidated because it exceeded the maximum reserved size)",
		},
		{
			"slot invalidated, 17",
			pgconn.PgError{Code: "55000", Message: `can no longer get changes from replication slot "s"`},
			kafkasync.Stop, "invalidated",
		},
		{
			"slot of another database",
			pgconn.PgError{Code: "55000", Message: `replication slot "s" was not created in this database`},
			kafkasync.Stop, "is a physical slot, or belongs to another database",
		},
		{
			"physical slot",
			pgconn.PgError{Code: "55000", Message: "cannot use physical replication slot for logical decoding"},
			kafkasync.Stop, "is a physical slot, or belongs to another database",
		},
		{"unknown state", pgconn.PgError{Code: "55000", Message: "?"}, kafkasync.Wait, "state does not allow"},
		{
			"slot missing",
			pgconn.PgError{Code: "42704", Message: `replication slot "s" does not exist`},
			kafkasync.Stop, "slot does not exist",
		},
		{
			"publication missing",
			pgconn.PgError{Code: "42704", Message: `publication "p" does not exist`},
			kafkasync.Stop, "publication did not exist",
		},
		{
			"publication missing, German",
			pgconn.PgError{Code: "42704", Message: "Publikation »p« existiert nicht", Routine: "get_publication_oid"}, //nolint:misspell // German
			kafkasync.Stop, "publication did not exist",
		},
		{
			"slot missing, German",
			pgconn.PgError{Code: "42704", Message: "Replikations-Slot »s« existiert nicht", Routine: "ReplicationSlotAcquire"},
			kafkasync.Stop, "slot does not exist",
		},
		{
			"log removed",
			pgconn.PgError{Code: "58P01", Message: "requested WAL segment 000000010000000000000001 has already been removed"},
			kafkasync.Stop, "removed WAL",
		},
		{
			"log removed, German",
			pgconn.PgError{
				Code: "58P01", Message: "das angeforderte WAL-Segment 000000010000000000000001 wurde schon entfernt",
				Routine: "WalSndSegmentOpen",
			},
			kafkasync.Stop, "removed WAL",
		},
		{
			"a file away",
			pgconn.PgError{Code: "58P01", Message: `could not access file "pgoutput"`},
			kafkasync.Wait, "a file is missing",
		},
		{"no privilege", pgconn.PgError{Code: "42501"}, kafkasync.Wait, "privilege"},
		{"disk full", pgconn.PgError{Code: "53100"}, kafkasync.Wait, "disk is full"},
		{
			"no room for locks",
			pgconn.PgError{Code: "53200", Hint: "You might need to increase \"max_locks_per_transaction\"."},
			kafkasync.Retry, "lock table is full",
		},
		{"read-only", pgconn.PgError{Code: "25006"}, kafkasync.Wait, "is read-only"},
		{"standby", pgconn.PgError{Code: "0A000"}, kafkasync.Wait, "standby"},
		{
			"pooler",
			pgconn.PgError{Code: "08P01", Message: "unsupported startup parameter: replication"},
			kafkasync.Wait, "pooler",
		},
		{"shutdown", pgconn.PgError{Code: "57P01"}, kafkasync.Retry, "shutting down"},
		{"crash", pgconn.PgError{Code: "57P02"}, kafkasync.Retry, "after a crash"},
		{"starting", pgconn.PgError{Code: "57P03"}, kafkasync.Retry, "not accepting connections yet"},
		{"cancelled", pgconn.PgError{Code: "57014"}, kafkasync.Retry, "cancelled"},
		{"broken connection", pgconn.PgError{Code: "08006"}, kafkasync.Retry, "connection to the server broke"},
		{"login of another kind", pgconn.PgError{Code: "28P02"}, kafkasync.Wait, "rejects the credentials"},
	} {
		t.Run(test.name, func(t *testing.T) {
			err := Classify(fmt.Errorf("deeper: %w", &test.err), "reading")
			var fault *kafkasync.Fault
			if !errors.As(err, &fault) {
				t.Fatalf("got %v, want a Fault", err)
			}

			if fault.Class != test.class || !strings.HasPrefix(fault.What, "reading: ") ||
				!strings.Contains(fault.What, test.what) {
				t.Errorf("got %v %q, want %v and %q", fault.Class, fault.What, test.class, test.what)
			}
			if fault.Class != kafkasync.Retry && fault.Fix == "" {
				t.Error("got no fix, want one for a fault that is not retried")
			}
			if fault.Class == kafkasync.Stop && fault.Risk == "" &&
				!strings.Contains(fault.What, "belongs to another database") {
				t.Error("got a stop without a risk, want one")
			}

			if _, ok := errors.AsType[*pgconn.PgError](err); !ok {
				t.Error("got a chain without the server's error, want it wrapped")
			}
		})
	}
}

func TestSkippedChangesWarning_IsRecognizedWhenLocalized(t *testing.T) {
	skipped := pgproto3.NoticeResponse{
		Severity: "WARNUNG", Code: "55000", Routine: "LoadPublications",
		Message: "Laden der Publikation »p« übersprungen", //nolint:misspell // German
	}
	if err := ErrorIfServerSkippedChanges(&skipped); kafkasync.ClassOf(err) != kafkasync.Stop {
		t.Errorf("got %v, want a stop", err)
	}
	err := ErrorIfServerSkippedChanges(&pgproto3.NoticeResponse{
		Severity: "WARNUNG", Code: "55000", Message: "etwas anderes",
	})
	if err != nil {
		t.Errorf("another warning: got %v, want nil", err)
	}
}

func TestClassifyError_ExplainsNetworkAndTLSErrors(t *testing.T) {
	for _, test := range []struct {
		name  string
		err   error
		class kafkasync.Class
		what  string
	}{
		{"refused", &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}, kafkasync.Retry, "nothing is listening"},
		{"no such name", &net.DNSError{Name: "db1", IsNotFound: true}, kafkasync.Wait, "db1 cannot be resolved"},
		{"name server down", &net.DNSError{Name: "db1", IsTimeout: true}, kafkasync.Retry, "db1 cannot be resolved"},
		{
			"certificate", &tls.CertificateVerificationError{Err: x509.UnknownAuthorityError{}},
			kafkasync.Wait, "not signed by a trusted CA",
		},
		{
			"certificate of an unknown kind",
			&tls.CertificateVerificationError{Err: x509.SystemRootsError{}}, kafkasync.Wait, "TLS",
		},
		{
			"certificate that has expired",
			&tls.CertificateVerificationError{Err: x509.CertificateInvalidError{Reason: x509.Expired}},
			kafkasync.Wait, "has expired",
		},
		{
			"TLS alert about our certificate", &net.OpError{Op: "remote error", Err: tls.AlertError(42)},
			kafkasync.Wait, "rejects the client certificate of kafkasync",
		},
		{"TLS alert", &net.OpError{Op: "remote error", Err: tls.AlertError(70)}, kafkasync.Wait, "TLS"},
		{"not accept TLS", errors.New("server refused TLS connection"), kafkasync.Wait, "TLS"},
		{
			"no TLS, then only standbys",
			errors.Join(errors.New("server refused TLS connection"), pgconn.ErrReadOnlyConnection),
			kafkasync.Wait, "accepts writes",
		},
		{
			"no TLS, then another server", errors.Join(errors.New("server refused TLS connection"), ErrOtherServer),
			kafkasync.Retry, "a different server",
		},
		{
			"no TLS, then refused", errors.Join(errors.New("server refused TLS connection"), syscall.ECONNREFUSED),
			kafkasync.Retry, "nothing is listening",
		},
		{
			"only standbys", fmt.Errorf("ValidateConnect failed: %w", pgconn.ErrReadOnlyConnection),
			kafkasync.Wait, "accepts writes",
		},
		{
			"one down, one a standby", errors.Join(syscall.ECONNREFUSED, pgconn.ErrStandbyConnection),
			kafkasync.Wait, "accepts writes",
		},
		{
			"one address down, one with a wrong certificate",
			errors.Join(syscall.ECONNREFUSED, &tls.CertificateVerificationError{Err: x509.UnknownAuthorityError{}}),
			kafkasync.Wait, "not signed by a trusted CA",
		},
	} {
		t.Run(test.name, func(t *testing.T) {
			var fault *kafkasync.Fault
			if err := Classify(test.err, "connecting"); !errors.As(err, &fault) {
				t.Fatalf("got %v, want a Fault", err)
			}
			if fault.Class != test.class || !strings.Contains(fault.What, test.what) {
				t.Errorf("got %v %q, want %v and %q", fault.Class, fault.What, test.class, test.what)
			}
		})
	}
}

// The client tries TLS first and the server lacks it, but that is not why the role is rejected.
func TestClassify_AuthenticationErrorDoesNotBlameTLS(t *testing.T) {
	tier.Set(t, tier.Integration)
	server := devtest.Postgres(t)
	address := "postgres://nobody_of_this_name@" + server.Addr() + "/postgres?sslmode="
	const noRole = `role "nobody_of_this_name" does not exist`

	for mode, want := range map[string]string{
		"prefer":  noRole,
		"allow":   noRole,
		"require": "server refused TLS connection",
	} {
		_, err := pgconn.Connect(t.Context(), address+mode)
		if err == nil {
			t.Fatalf("%s: got a connection, want an error", mode)
		}

		got := Classify(err, "connecting").Error()
		if strings.Count(got, want) != 1 || strings.Contains(got, "TLS") != (mode == "require") ||
			strings.Count(got, server.Addr()) != 1 {
			t.Errorf("%s: got %q, want %q, and nothing of other attempts", mode, got, want)
		}
	}
}

func TestClassify_UnknownErrorAfterLoginDoesNotBlameTLS(t *testing.T) {
	tier.Set(t, tier.Integration)
	for mode, want := range map[string]string{"prefer": "an unknown cause", "require": "does not accept TLS"} {
		cfg, err := pgconn.ParseConfig("postgres://postgres@" + devtest.Postgres(t).Addr() + "/postgres?sslmode=" + mode)
		if err != nil {
			t.Fatal(err)
		}
		cfg.ValidateConnect = func(context.Context, *pgconn.PgConn) error { return errors.New("an unknown cause") }

		_, err = pgconn.ConnectConfig(t.Context(), cfg)
		got := fmt.Sprint(Classify(err, "connecting"))
		if !strings.Contains(got, want) || strings.Contains(got, "TLS") != (mode == "require") {
			t.Errorf("%s: got %q, want %q, and no other cause", mode, got, want)
		}
	}
}

func TestOneLineError_ShowsOnlyRelevantConnectAttempts(t *testing.T) {
	for _, test := range []struct{ attempts, want []string }{
		{[]string{"a: tls error: server refused TLS connection", "a: server error: no"}, []string{"a: server error: no"}},
		{
			[]string{"a: tls error: server refused TLS connection", "b: server error: no"},
			[]string{"a: tls error: server refused TLS connection", "b: server error: no"},
		},
		{
			[]string{"a: dial error: refused", "b: tls error: x", "a: dial error: refused", "b: server error: no"},
			[]string{"a: dial error: refused", "b: tls error: x", "b: server error: no"},
		},
	} {
		var attempts []error
		for _, text := range test.attempts {
			attempts = append(attempts, errors.New(text))
		}
		if got := distinctConnectErrorTexts(attempts); !slices.Equal(got, test.want) {
			t.Errorf("%q: got %q, want %q", test.attempts, got, test.want)
		}
	}
}

func TestClassify_RetriesUnknownErrorAndKeepsCause(t *testing.T) {
	for _, cause := range []error{
		io.ErrUnexpectedEOF, context.Canceled, context.DeadlineExceeded,
		&pgconn.PgError{Code: "XX000"}, &pgconn.PgError{},
	} {
		err := Classify(cause, "reading")
		if !errors.Is(err, cause) || !strings.HasPrefix(err.Error(), "reading: ") {
			t.Errorf("got %q, want it to wrap %q", err, cause)
		}
		if got := kafkasync.ClassOf(err); got != kafkasync.Retry {
			t.Errorf("%v: got class %v, want retry", cause, got)
		}
	}

	if err := Classify(nil, "reading"); err != nil {
		t.Errorf("got %v for no error, want nil", err)
	}
}

func TestClassify_IsIdempotent(t *testing.T) {
	stop := &kafkasync.Fault{Class: kafkasync.Stop, What: "the slot is gone", Err: syscall.ECONNREFUSED}
	err := Classify(fmt.Errorf("deeper: %w", stop), "opening the stream")
	if got := kafkasync.ClassOf(err); got != kafkasync.Stop {
		t.Errorf("got class %v, want stop", got)
	}
}

func TestClassify_InvalidURLErrorOmitsPassword(t *testing.T) {
	_, parseErr := pgconn.ParseConfig("postgres://cdc:top@secret@db:port/x?sslmode=never")
	if parseErr == nil {
		t.Fatal("got no error, want an invalid URL")
	}

	err := Classify(parseErr, "reading source.postgres.url")
	if strings.Contains(err.Error(), "secret") || strings.Contains(err.Error(), "top") {
		t.Errorf("got %q, want no password in it", err)
	}
	if got := kafkasync.ClassOf(err); got != kafkasync.Stop {
		t.Errorf("got class %v, want stop", got)
	}
}

func TestClassify_RetriesUnresponsiveServer(t *testing.T) {
	silent, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()

	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	_, err = pgconn.Connect(ctx, "postgres://cdc@"+silent.Addr().String()+"/shop?sslmode=disable")

	var fault *kafkasync.Fault
	err = Classify(err, "connecting")
	if !errors.As(err, &fault) {
		t.Fatalf("got %v, want a Fault", err)
	}
	if fault.Class != kafkasync.Retry || !strings.Contains(fault.What, "does not respond") {
		t.Errorf("got %v %q, want a retry for a server that does not respond", fault.Class, fault.What)
	}
}

func TestLoginFault_IncludesFixStatement(t *testing.T) {
	cfg := &pgconn.Config{User: `c"dc`, Database: "shop", Password: "hunter2"}
	for _, test := range []struct {
		name string
		err  pgconn.PgError
		fix  string
	}{
		{"password", pgconn.PgError{Code: "28P01"}, `ALTER ROLE "c""dc" PASSWORD`},
		{
			"no role",
			pgconn.PgError{Code: "28000", Message: `role "cdc" does not exist`},
			`CREATE ROLE "c""dc" LOGIN REPLICATION`,
		},
		{
			"no role, German",
			pgconn.PgError{Code: "28000", Message: "Rolle »cdc« existiert nicht"},
			`if there is no such role: CREATE ROLE "c""dc" LOGIN REPLICATION`,
		},
		{
			"no login",
			pgconn.PgError{Code: "28000", Message: `role "cdc" is not permitted to log in`},
			`ALTER ROLE "c""dc" LOGIN`,
		},
		{
			"pg_hba.conf",
			pgconn.PgError{
				Code:    "28000",
				Message: `no pg_hba.conf entry for host "10.0.0.7", user "cdc", database "shop", no encryption`,
			},
			`host "shop" "c""dc" 10.0.0.7/32 scram-sha-256`,
		},
		{
			"pg_hba.conf, German",
			pgconn.PgError{
				Code:    "28000",
				Message: "kein pg_hba.conf-Eintrag für Host »10.0.0.7«, Benutzer »cdc«, Datenbank »shop«, keine Verschlüsselung",
			},
			`host "shop" "c""dc" 10.0.0.7/32 scram-sha-256`,
		},
		{
			"pg_hba.conf, IPv6",
			pgconn.PgError{Code: "28000", Message: `no pg_hba.conf entry for host "::1", user "cdc", database "shop"`},
			`host "shop" "c""dc" ::1/128 scram-sha-256`,
		},
		{
			"pg_hba.conf, socket",
			pgconn.PgError{Code: "28000", Message: `no pg_hba.conf entry for host "[local]", user "cdc"`},
			`local "shop" "c""dc" scram-sha-256`,
		},
		{"no database", pgconn.PgError{Code: "3D000"}, "correct the database"},
		{
			"no CONNECT",
			pgconn.PgError{Code: "42501", Detail: "User does not have CONNECT privilege."},
			`GRANT CONNECT ON DATABASE "shop" TO "c""dc";`,
		},
		{
			"no REPLICATION",
			pgconn.PgError{Code: "42501", Message: "must be superuser or replication role to start walsender"},
			`ALTER ROLE "c""dc" REPLICATION;`,
		},
	} {
		t.Run(test.name, func(t *testing.T) {
			fault := loginFault(&test.err, cfg)
			if fault == nil {
				t.Fatal("got no Fault, want one")
			}
			if fault.Class != kafkasync.Wait || !strings.Contains(fault.Fix, test.fix) {
				t.Errorf("got %v %q, want wait and %q", fault.Class, fault.Fix, test.fix)
			}
			if strings.Contains(fault.Error(), cfg.Password) {
				t.Errorf("got %q, want no password in it", fault)
			}
		})
	}
}
