package awsiam_test

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devaws"
	"github.com/kafkasync/kafkasync/internal/lib/awsiam"
)

// The stand-ins have IP addresses. A name can only be one of AWS, so no name is resolved.
func TestMain(m *testing.M) {
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		return nil, errors.New("the test has left the local stand-ins")
	}}
	m.Run()
}

func newAccount(t *testing.T, lifetime time.Duration) *devaws.Account {
	t.Helper()
	a := devaws.NewAccount(t, lifetime)
	a.Setenv(t)
	return a
}

// logIn logs in to RDS with a new token.
func logIn(t *testing.T, a *devaws.Account, s *awsiam.Signer) error {
	t.Helper()
	token, err := s.DatabaseToken(t.Context(), "db.example:5432", "cdc user")
	if err != nil {
		return err
	}
	return a.VerifyDatabaseToken(token, "db.example:5432", "cdc user")
}

func TestSigner_CachesCredentialsUntilNearExpiry(t *testing.T) {
	for lifetime, want := range map[time.Duration]int{time.Hour: 1, 4 * time.Minute: 3} {
		a := newAccount(t, lifetime)
		s := awsiam.New(devaws.Region)

		for range 3 {
			if err := logIn(t, a, s); err != nil {
				t.Fatal(err)
			}
		}

		if got := a.CountUsedAccessKeys(); got != want {
			t.Errorf("credentials for %s: got %d of them for three logins, want %d", lifetime, got, want)
		}
	}
}

func TestKafkaToken_ExpiresNoLaterThanCredentials(t *testing.T) {
	for _, lifetime := range []time.Duration{time.Hour, 10 * time.Minute, 2 * time.Minute} {
		a := newAccount(t, lifetime)
		token, got, err := awsiam.New(devaws.Region).KafkaToken(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if want, err := a.VerifyKafkaToken(token); err != nil || got.Sub(want).Abs() > time.Millisecond {
			t.Errorf("credentials for %s: got the expiry %s, want %s, %v", lifetime, got, want, err)
		}
	}
}

func TestKafkaToken_ExpiresWithCredentialsOfProcess(t *testing.T) {
	newAccount(t, time.Hour)
	want := time.Now().Add(10 * time.Minute).Truncate(time.Second)
	output := `{"Version": 1, "AccessKeyId": "id", "SecretAccessKey": "secret", "Expiration": "` +
		want.Format(time.RFC3339) + `"}`

	file := filepath.Join(t.TempDir(), "config")
	if err := os.WriteFile(file, []byte("[default]\ncredential_process = echo '"+output+"'\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("AWS_CONFIG_FILE", file)

	if _, got, err := awsiam.New(devaws.Region).KafkaToken(t.Context()); err != nil || !got.Equal(want) {
		t.Errorf("got the expiry %s and the error %v, want %s", got, err, want)
	}
}

func TestSignOpenSearchRequest_SignsURLAndBody(t *testing.T) {
	a := newAccount(t, time.Hour)
	s := awsiam.New(devaws.Region)
	accept := http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})
	server := httptest.NewServer(a.RequireOpenSearchSignature(accept))
	defer server.Close()

	for sent, want := range map[string]int{`{"a":1}`: http.StatusOK, `{"a":2}`: http.StatusForbidden} {
		request, err := http.NewRequestWithContext(t.Context(), http.MethodPost,
			server.URL+"/a-*,b/_doc/%C3%BC%2F%20?refresh&filter_path=items.*.error,took", strings.NewReader(sent))
		if err != nil {
			t.Fatal(err)
		}
		if err := s.SignOpenSearchRequest(t.Context(), request, []byte(`{"a":1}`)); err != nil {
			t.Fatal(err)
		}

		response, err := server.Client().Do(request)
		if err != nil {
			t.Fatal(err)
		}
		answer, _ := io.ReadAll(response.Body)
		response.Body.Close()

		if response.StatusCode != want {
			t.Errorf("body %s: got %d %s, want %d", sent, response.StatusCode, answer, want)
		}
	}
}

// The other tests prove nothing if the stand-in accepts everything.
func TestFakeAWS_RejectsInvalidTokens(t *testing.T) {
	a := newAccount(t, time.Hour)
	token, err := awsiam.New(devaws.Region).DatabaseToken(t.Context(), "db:5432", "cdc")
	if err != nil {
		t.Fatal(err)
	}

	refused := map[string]error{
		"another host":   a.VerifyDatabaseToken(token, "other:5432", "cdc"),
		"another user":   a.VerifyDatabaseToken(token, "db:5432", "root"),
		"a password":     a.VerifyDatabaseToken("hunter2", "db:5432", "cdc"),
		"another region": logIn(t, a, awsiam.New("us-east-1")),
	}
	a.ExpireCredentials()
	refused["expired credentials"] = a.VerifyDatabaseToken(token, "db:5432", "cdc")

	for name, err := range refused {
		if err == nil {
			t.Errorf("%s: got the token accepted, want it refused", name)
		}
	}
}

func TestSigner_ReturnsFaultUntilCredentialsAppear(t *testing.T) {
	a := newAccount(t, time.Hour)
	s := awsiam.New(devaws.Region)
	endpoint := os.Getenv("AWS_CONTAINER_CREDENTIALS_FULL_URI")
	t.Setenv("AWS_CONTAINER_CREDENTIALS_FULL_URI", "")

	var fault *kafkasync.Fault
	err := logIn(t, a, s)
	if !errors.As(err, &fault) || fault.Class != kafkasync.Wait || !strings.Contains(fault.Fix, "IAM role") {
		t.Errorf("got %v, want a Fault of class Wait that says where credentials come from", err)
	}

	t.Setenv("AWS_CONTAINER_CREDENTIALS_FULL_URI", endpoint)
	if err := logIn(t, a, s); err != nil {
		t.Errorf("got %v once there are credentials, want a login", err)
	}
}

func TestSigner_KeepsSessionNameAcrossRenewals(t *testing.T) {
	for configured, want := range map[string]string{"": "kafkasync", "node-1": "node-1"} {
		a := newAccount(t, time.Minute)
		s := awsiam.New(devaws.Region)
		identity := filepath.Join(t.TempDir(), "token")
		if err := os.WriteFile(identity, []byte("jwt"), 0o600); err != nil {
			t.Fatal(err)
		}
		t.Setenv("AWS_WEB_IDENTITY_TOKEN_FILE", identity)
		t.Setenv("AWS_ROLE_ARN", "arn:aws:iam::123456789012:role/cdc")
		t.Setenv("AWS_ROLE_SESSION_NAME", configured)

		if err := errors.Join(logIn(t, a, s), logIn(t, a, s)); err != nil {
			t.Fatal(err)
		}
		if got := a.RoleSessionNames(); !slices.Equal(got, []string{want, want}) {
			t.Errorf("got the sessions %q, want %s twice", got, want)
		}
	}
}
