// Package devaws provides local stand-ins for AWS: an endpoint that issues temporary credentials,
// and authentication for MSK, RDS and Amazon OpenSearch Service that verifies signature and expiry.
//
// It implements Signature Version 4 itself, to verify the AWS SDK's signatures independently.
package devaws

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"
)

// Region is the only region for which the stand-ins accept signatures.
const Region = "eu-west-1"

// Account issues credentials, acting as an ECS task's credentials endpoint and as STS, and verifies
// signatures made with them.
type Account struct {
	url, dir string
	lifetime time.Duration

	mu       sync.Mutex
	keys     map[string]*key // by access key ID
	down     bool
	sessions []string
	refusals []error

	databaseConns []net.Conn
}

type key struct {
	secret, session string
	expires         time.Time
	used            bool
	expiredForRDS   bool
}

// NewAccount starts a fake AWS account that ends with the test. The credentials that it issues
// expire after credentialTTL.
func NewAccount(t testing.TB, credentialTTL time.Duration) *Account {
	t.Helper()
	a := &Account{dir: t.TempDir(), lifetime: credentialTTL, keys: map[string]*key{}}
	server := httptest.NewServer(http.HandlerFunc(a.issueCredentials))
	t.Cleanup(server.Close)
	a.url = server.URL
	return a
}

// Env returns environment variables, as NAME=value, that point the AWS SDK's default credential
// chain at this account only. They turn off the instance metadata lookup, make all endpoints local,
// and hide this machine's AWS variables and files.
func (a *Account) Env() []string {
	var env []string
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "AWS_") {
			env = append(env, name+"=")
		}
	}

	return append(env,
		"AWS_EC2_METADATA_DISABLED=true",
		"AWS_EC2_METADATA_SERVICE_ENDPOINT="+a.url,
		"AWS_ENDPOINT_URL="+a.url,
		// STS needs its own variable: the credential chain creates its STS client before the SDK
		// has read AWS_ENDPOINT_URL.
		"AWS_ENDPOINT_URL_STS="+a.url,
		"AWS_CONFIG_FILE="+filepath.Join(a.dir, "config"),
		"AWS_SHARED_CREDENTIALS_FILE="+filepath.Join(a.dir, "credentials"),
		"AWS_CONTAINER_CREDENTIALS_FULL_URI="+a.url+"/credentials",
	)
}

// Setenv sets the variables from Env in this process until the test ends. The test cannot be
// parallel.
func (a *Account) Setenv(t testing.TB) {
	t.Helper()
	for _, variable := range a.Env() {
		name, value, _ := strings.Cut(variable, "=")
		t.Setenv(name, value)
	}
}

func (a *Account) issueCredentials(w http.ResponseWriter, r *http.Request) {
	a.mu.Lock()
	defer a.mu.Unlock()

	if a.down {
		http.Error(w, "no role is attached", http.StatusForbidden)
		return
	}

	id := "ASIA" + rand.Text()[:16]
	k := &key{secret: rand.Text(), expires: time.Now().Add(a.lifetime)}
	// The session token is as long as a real one, and has characters that need escaping.
	k.session = strings.Repeat(rand.Text()+"+/", 40) + "="
	a.keys[id] = k

	expires := k.expires.UTC().Format(time.RFC3339Nano)
	if r.FormValue("Action") != "AssumeRoleWithWebIdentity" {
		_ = json.NewEncoder(w).Encode(map[string]string{
			"AccessKeyId":     id,
			"SecretAccessKey": k.secret,
			"Token":           k.session,
			"Expiration":      expires,
		})
		return
	}

	a.sessions = append(a.sessions, r.FormValue("RoleSessionName"))
	_, _ = fmt.Fprintf(w, `<AssumeRoleWithWebIdentityResponse><AssumeRoleWithWebIdentityResult><Credentials>
<AccessKeyId>%s</AccessKeyId><SecretAccessKey>%s</SecretAccessKey><SessionToken>%s</SessionToken><Expiration>%s</Expiration>
</Credentials></AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>`, id, k.secret, k.session, expires)
}

// SetCredentialsEndpointDown sets whether the account refuses requests for credentials.
func (a *Account) SetCredentialsEndpointDown(down bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.down = down
}

// ExpireCredentials expires all credentials issued so far.
func (a *Account) ExpireCredentials() {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, k := range a.keys {
		k.expires = time.Now()
	}
}

// CountUsedAccessKeys returns the number of distinct access keys that have signed an accepted
// request.
func (a *Account) CountUsedAccessKeys() (n int) {
	a.mu.Lock()
	defer a.mu.Unlock()

	for _, k := range a.keys {
		if k.used {
			n++
		}
	}
	return n
}

// RoleSessionNames returns the role session name of each request to STS.
func (a *Account) RoleSessionNames() []string {
	a.mu.Lock()
	defer a.mu.Unlock()
	return append([]string(nil), a.sessions...)
}

// SignatureErrors returns why signatures were refused.
func (a *Account) SignatureErrors() []error {
	a.mu.Lock()
	defer a.mu.Unlock()
	return append([]error(nil), a.refusals...)
}
