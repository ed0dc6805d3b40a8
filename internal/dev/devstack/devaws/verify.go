package devaws

import (
	"bytes"
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/timex"
)

// signedRequest is a request with its Signature Version 4.
type signedRequest struct {
	method, host, path string
	query              url.Values
	header             http.Header
	body               []byte

	credential, date, session, headers, signature string
	validFor                                      time.Duration
}

// verify checks a request's signature for an AWS service. It returns the time at which the
// signature or its credentials expire.
func (a *Account) verify(service string, s *signedRequest) (expires time.Time, err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	defer func() {
		if err != nil {
			a.refusals = append(a.refusals, fmt.Errorf("%s: %w", service, err))
		}
	}()

	at, err := time.Parse("20060102T150405Z", s.date)
	if err != nil {
		return expires, errors.New("the request is not signed")
	}

	id, scope, _ := strings.Cut(s.credential, "/")
	k := a.keys[id]
	switch {
	case scope != at.Format("20060102")+"/"+Region+"/"+service+"/aws4_request":
		return expires, fmt.Errorf("the credential has the wrong scope %s", scope)
	case k == nil || k.session != s.session:
		return expires, errors.New("the security token is invalid")
	case s.signature != s.expectedSignature(k.secret, scope):
		return expires, errors.New("the signature does not match")
	case !time.Now().Before(k.expires), k.expiredForRDS && service == "rds-db":
		return expires, errors.New("the security token is expired")
	case time.Since(at) > s.validFor:
		return expires, errors.New("the signature is expired")
	}

	k.used = true
	expires = at.Add(s.validFor)
	expires = timex.Earlier(expires, k.expires)
	return expires, nil
}

func (s *signedRequest) expectedSignature(secret, scope string) string {
	var headers strings.Builder
	for name := range strings.SplitSeq(s.headers, ";") {
		value := strings.Join(s.header.Values(name), ",")
		if name == "host" {
			value = s.host
		}
		headers.WriteString(name + ":" + value + "\n")
	}

	path := strings.NewReplacer("%2F", "/", "+", "%20").Replace(url.QueryEscape(cmp.Or(s.path, "/")))
	query := strings.ReplaceAll(s.query.Encode(), "+", "%20")
	canonical := strings.Join([]string{s.method, path, query, headers.String(), s.headers, sha256Hex(s.body)}, "\n")

	sum := []byte("AWS4" + secret)
	for _, part := range append(strings.Split(scope, "/"), "AWS4-HMAC-SHA256\n"+s.date+"\n"+scope+"\n"+sha256Hex([]byte(canonical))) {
		mac := hmac.New(sha256.New, sum)
		mac.Write([]byte(part))
		sum = mac.Sum(nil)
	}
	return hex.EncodeToString(sum)
}

func sha256Hex(b []byte) string {
	sum := sha256.Sum256(b)
	return hex.EncodeToString(sum[:])
}

// verifyURL checks a presigned URL against the host and the parameters that the service expects.
func (a *Account) verifyURL(service, presigned, host string, want map[string]string) (time.Time, error) {
	_, raw, _ := strings.Cut(presigned, "?")
	query, _ := url.ParseQuery(raw) // an unparsable query fails the signature check
	seconds, _ := strconv.Atoi(query.Get("X-Amz-Expires"))
	s := &signedRequest{
		method:     http.MethodGet,
		host:       host,
		query:      query,
		validFor:   min(time.Duration(seconds)*time.Second, 15*time.Minute),
		credential: query.Get("X-Amz-Credential"),
		date:       query.Get("X-Amz-Date"),
		session:    query.Get("X-Amz-Security-Token"),
		headers:    query.Get("X-Amz-SignedHeaders"),
		signature:  query.Get("X-Amz-Signature"),
	}

	query.Del("X-Amz-Signature")
	query.Del("User-Agent")
	for name, value := range want {
		query.Set(name, value)
	}
	return a.verify(service, s)
}

// VerifyKafkaToken checks a token for MSK, and returns the token's expiry time.
func (a *Account) VerifyKafkaToken(token string) (time.Time, error) {
	// an undecodable token fails the signature check
	presigned, _ := base64.RawURLEncoding.DecodeString(token)
	const host = "kafka." + Region + ".amazonaws.com"
	return a.verifyURL("kafka-cluster", string(presigned), host, map[string]string{"Action": "kafka-cluster:Connect"})
}

// VerifyDatabaseToken checks a token that authenticates user to the RDS endpoint at address.
func (a *Account) VerifyDatabaseToken(token, address, user string) error {
	_, err := a.verifyURL("rds-db", token, address, map[string]string{"Action": "connect", "DBUser": user})
	return err
}

// RequireOpenSearchSignature returns a handler that forwards correctly signed requests to next, and
// rejects others as Amazon OpenSearch Service does.
func (a *Account) RequireOpenSearchSignature(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body) // a truncated body fails the signature check
		fields := map[string]string{}
		for field := range strings.SplitSeq(strings.TrimPrefix(r.Header.Get("Authorization"), "AWS4-HMAC-SHA256 "), ", ") {
			name, value, _ := strings.Cut(field, "=")
			fields[name] = value
		}

		_, err := a.verify("es", &signedRequest{
			method:     r.Method,
			host:       r.Host,
			path:       r.URL.EscapedPath(),
			query:      r.URL.Query(),
			header:     r.Header,
			body:       body,
			credential: fields["Credential"],
			date:       r.Header.Get("X-Amz-Date"),
			session:    r.Header.Get("X-Amz-Security-Token"),
			headers:    fields["SignedHeaders"],
			signature:  fields["Signature"],
			validFor:   5 * time.Minute,
		})
		if err != nil {
			w.WriteHeader(http.StatusForbidden)
			_ = json.NewEncoder(w).Encode(map[string]string{"message": err.Error()})
			return
		}

		r.Body = io.NopCloser(bytes.NewReader(body))
		next.ServeHTTP(w, r)
	})
}
