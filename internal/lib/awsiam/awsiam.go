// Package awsiam authenticates to Amazon MSK, RDS and OpenSearch Service with the credentials of
// the AWS SDK's default chain. It is the only package that imports the SDK.
package awsiam

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"strconv"
	"sync"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/credentials/processcreds"
	"github.com/aws/aws-sdk-go-v2/credentials/stscreds"
	rds "github.com/aws/aws-sdk-go-v2/feature/rds/auth"

	"github.com/kafkasync/kafkasync"
)

const (
	// renewBefore is how long before their expiry temporary credentials are renewed. With the SDK's
	// default of 0 for a credential_process, a request signed at the last moment would arrive with
	// expired credentials.
	renewBefore = 5 * time.Minute
	// tokenLifetime is how long a token for MSK is valid, as in the signers that AWS publishes.
	tokenLifetime = 15 * time.Minute
	// requestTimeout bounds a request for credentials, because the SDK's credential cache ignores
	// the caller's deadline when it makes the request.
	requestTimeout = 10 * time.Second
	// sessionName is the STS role session name. It replaces the SDK's default, a timestamp, because
	// the name is part of the principal, and Kafka refuses a re-authentication as another
	// principal.
	sessionName = "kafkasync"
)

var regionName = regexp.MustCompile(`^[a-z]{2,4}(-[a-z]+)+-[0-9]+$`)

// IsRegion reports whether name has the form of an AWS region, such as eu-west-1.
func IsRegion(name string) bool { return regionName.MatchString(name) }

// Signer signs for the services of one region. It caches the credentials, and renews them when they
// are about to expire. It is safe for concurrent use.
type Signer struct {
	region string
	v4     *v4.Signer

	mu       sync.Mutex
	provider aws.CredentialsProvider // nil until the first use, and after a failure
}

// New returns the Signer for a region. It looks for credentials when they are first needed.
func New(region string) *Signer { return &Signer{region: region, v4: v4.NewSigner()} }

// KafkaToken returns a SASL/OAUTHBEARER token for MSK: a presigned URL for the action
// kafka-cluster:Connect, in base64.
func (s *Signer) KafkaToken(ctx context.Context) (token string, expires time.Time, err error) {
	current, err := s.credentials(ctx)
	if err != nil {
		return "", time.Time{}, err
	}

	query := url.Values{"Action": {"kafka-cluster:Connect"}, "X-Amz-Expires": {strconv.Itoa(int(tokenLifetime.Seconds()))}}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://kafka."+s.region+".amazonaws.com/?"+query.Encode(), nil)
	if err != nil {
		return "", time.Time{}, fmt.Errorf("creating a token for MSK: %w", err)
	}

	now := time.Now().Truncate(time.Second)
	signed, _, err := s.v4.PresignHTTP(ctx, current, request, sha256Hex(nil), "kafka-cluster", s.region, now)
	if err != nil {
		return "", time.Time{}, fmt.Errorf("signing a token for MSK: %w", err)
	}

	expires = now.Add(tokenLifetime)
	if end := expiryOf(current); current.CanExpire && end.Before(expires) {
		expires = end
	}
	return base64.RawURLEncoding.EncodeToString([]byte(signed + "&User-Agent=kafkasync")), expires, nil
}

// expiryOf returns when AWS stops accepting the credentials. The SDK's cache subtracts renewBefore
// from the expiry of a credential_process, and leaves that of any other provider as it is.
func expiryOf(c aws.Credentials) time.Time {
	if c.Source == processcreds.ProviderName {
		return c.Expires.Add(renewBefore)
	}
	return c.Expires
}

// DatabaseToken returns the password with which user logs in to the RDS endpoint at address,
// host:port. It is valid for 15 minutes.
func (s *Signer) DatabaseToken(ctx context.Context, address, user string) (string, error) {
	current, err := s.credentials(ctx)
	if err != nil {
		return "", err
	}
	token, err := rds.BuildAuthToken(ctx, address, s.region, user, credentials.StaticCredentialsProvider{Value: current})
	if err != nil {
		return "", fmt.Errorf("signing a token for RDS: %w", err)
	}
	return token, nil
}

// SignOpenSearchRequest adds a Signature Version 4 to a request for a domain of OpenSearch Service.
// body is the request's body.
func (s *Signer) SignOpenSearchRequest(ctx context.Context, request *http.Request, body []byte) error {
	current, err := s.credentials(ctx)
	if err != nil {
		return err
	}
	if err := s.v4.SignHTTP(ctx, current, request, sha256Hex(body), "es", s.region, time.Now()); err != nil {
		return fmt.Errorf("signing a request for OpenSearch: %w", err)
	}
	return nil
}

func sha256Hex(body []byte) string {
	sum := sha256.Sum256(body)
	return hex.EncodeToString(sum[:])
}

// credentials returns valid credentials, or a retryable error (a Fault of class Wait).
func (s *Signer) credentials(ctx context.Context) (current aws.Credentials, err error) {
	provider, err := s.loadProvider(ctx)
	if err == nil {
		if current, err = provider.Retrieve(ctx); err == nil {
			return current, nil
		}
	}

	// Drop the provider, so that the next call searches the credential chain again. A credentials
	// file may have been written in the meantime.
	if ctx.Err() == nil {
		s.mu.Lock()
		s.provider = nil
		s.mu.Unlock()
	}

	return current, &kafkasync.Fault{
		Class:       kafkasync.Wait,
		What:        "no AWS credentials are available",
		Err:         err,
		Fix:         "attach an IAM role to the instance, task or pod; or set AWS_PROFILE, or AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
		Unreachable: true, // another node may have working credentials
	}
}

// loadProvider returns the caching credentials provider that the SDK's default chain selects. It
// reads only the environment and files.
func (s *Signer) loadProvider(ctx context.Context) (aws.CredentialsProvider, error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.provider != nil {
		return s.provider, nil
	}

	loaded, err := config.LoadDefaultConfig(ctx,
		config.WithDefaultRegion(s.region), // for STS
		config.WithHTTPClient(awshttp.NewBuildableClient().WithTimeout(requestTimeout)),
		config.WithCredentialsCacheOptions(func(o *aws.CredentialsCacheOptions) { o.ExpiryWindow = renewBefore }),
		config.WithAssumeRoleCredentialOptions(func(o *stscreds.AssumeRoleOptions) {
			o.RoleSessionName = cmp.Or(o.RoleSessionName, sessionName)
		}),
		config.WithWebIdentityRoleCredentialOptions(func(o *stscreds.WebIdentityRoleOptions) {
			o.RoleSessionName = cmp.Or(o.RoleSessionName, sessionName)
		}),
	)
	if err != nil {
		return nil, fmt.Errorf("loading the AWS configuration: %w", err)
	}

	s.provider = loaded.Credentials
	return s.provider, nil
}
