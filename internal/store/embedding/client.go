package embedding

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/proxy"
	"github.com/kafkasync/kafkasync/internal/lib/redial"
	"github.com/kafkasync/kafkasync/internal/lib/tlsclient"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

const (
	requestTimeout = 30 * time.Second
	// maxBytesPerVector limits the size of a response, per vector. It is enough for 8,192
	// dimensions as indented JSON numbers.
	maxBytesPerVector = 256 << 10
	maxRetryAfter     = time.Hour
	maxMessageBytes   = 200
)

var (
	errInvalidVector = errors.New("the provider returns an invalid vector: it has NaN or null, only zeros, or the wrong length")
	errBadIndex      = errors.New("the response has an invalid or repeated index")
	// nonFinite matches what Python writes for the numbers that JSON lacks.
	nonFinite = regexp.MustCompile(`([\[,]\s*)-?(NaN|Infinity)`)
)

// client sends requests to one provider.
type client struct {
	cfg      Config
	endpoint *url.URL
	http     *http.Client
}

func newClient(cfg Config) (*client, error) {
	base, err := url.Parse(cfg.URL)
	if err != nil || base.Host == "" { // err repeats the URL, which may contain a password
		return nil, errors.New("the url under embed is invalid: expected an address such as https://api.openai.com/v1")
	}

	trusted, err := tlsclient.NewConfig(cfg.CA, tlsclient.Certificate{}, base.Scheme == "https")
	if err != nil {
		return nil, err
	}
	base.Path = strings.TrimSuffix(strings.TrimRight(base.Path, "/"), "/embeddings") + "/embeddings"

	return &client{
		cfg:      cfg,
		endpoint: base,
		http: &http.Client{
			Transport: redial.NewTransport(proxy.Use(&http.Transport{
				TLSClientConfig:     trusted,
				MaxIdleConnsPerHost: cmp.Or(cfg.Concurrency, DefaultConcurrency) + 1,
			})),
			// A redirect would send the texts to a server that the config file does not name.
			CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		},
	}, nil
}

// statusError is a response with a status other than 200.
type statusError struct {
	status     int
	message    string
	retryAfter time.Duration
}

func (e *statusError) Error() string {
	return strings.TrimSuffix(fmt.Sprintf("status %d: %s", e.status, e.message), ": ")
}

// noResponseError is the error of a request that got no response.
type noResponseError struct{ error }

func (e noResponseError) Unwrap() error { return e.error }

// httpStatusOf returns the HTTP status and the Retry-After delay of a statusError. For any other
// error, it returns zeros.
func httpStatusOf(err error) (status int, retryAfter time.Duration) {
	if e, ok := errors.AsType[*statusError](err); ok {
		return e.status, e.retryAfter
	}
	return 0, 0
}

// mayBeCausedByInputText reports whether one text of a request can have caused err. That includes
// status 500, which llama.cpp returns for a text that is too long.
func mayBeCausedByInputText(err error) bool {
	status, _ := httpStatusOf(err)
	return slices.Contains([]int{
		http.StatusBadRequest, http.StatusRequestEntityTooLarge, http.StatusUnprocessableEntity, http.StatusInternalServerError,
	}, status)
}

// embed returns the vectors of texts, in order. An invalid vector is nil, except that the first
// text must get a valid one. tokens is 0 if the provider reports no usage.
func (c *client) embed(ctx context.Context, texts []string) (vectors [][]float32, tokens int64, err error) {
	body, err := c.post(ctx, texts)
	if err != nil {
		return nil, 0, err
	}

	var answer struct {
		Data []struct {
			Index     int    `json:"index"`
			Embedding floats `json:"embedding"`
		} `json:"data"`
		Usage struct {
			Total int64 `json:"total_tokens"`
		} `json:"usage"`
	}
	if json.Unmarshal(body, &answer) != nil && json.Unmarshal(nonFinite.ReplaceAll(body, []byte("${1}null")), &answer) != nil {
		return nil, 0, errors.New("the response is not a list of embeddings")
	}
	if len(answer.Data) != len(texts) {
		return nil, 0, fmt.Errorf("the response has %d vectors for %d texts", len(answer.Data), len(texts))
	}

	vectors = make([][]float32, len(texts))
	seen := make([]bool, len(texts))
	for _, one := range answer.Data {
		if one.Index < 0 || one.Index >= len(texts) || seen[one.Index] {
			return nil, 0, fmt.Errorf("%w %d", errBadIndex, one.Index)
		}
		vectors[one.Index] = one.Embedding
		seen[one.Index] = true
	}

	want := cmp.Or(c.cfg.Dimensions, len(vectors[0]))
	if !isValidVector(vectors[0]) {
		return nil, 0, errInvalidVector
	}
	if len(vectors[0]) != want {
		return nil, 0, fmt.Errorf("the response has a vector with %d dimensions instead of %d", len(vectors[0]), want)
	}

	for i, vector := range vectors {
		if len(vector) != want || !isValidVector(vector) {
			vectors[i] = nil
		}
	}
	return vectors, max(answer.Usage.Total, 0), nil
}

func (c *client) post(ctx context.Context, texts []string) ([]byte, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, requestTimeout, fmt.Errorf("no response within %s", requestTimeout))
	defer cancel()

	// No value of encoding_format works everywhere: Voyage rejects "float", and LiteLLM rejects or
	// misreads "base64" (BerriAI/litellm pull requests 17150 and 14687).
	fields := map[string]any{"model": c.cfg.Model, "input": texts}
	maps.Copy(fields, c.cfg.Request)
	if c.cfg.Dimensions > 0 {
		fields["dimensions"] = c.cfg.Dimensions
	}
	body, err := json.Marshal(fields)
	if err != nil {
		return nil, fmt.Errorf("encoding the request: %w", err)
	}

	request, err := http.NewRequestWithContext(ctx, http.MethodPost, c.endpoint.String(), bytes.NewReader(body))
	if err != nil {
		return nil, errors.New("the url is invalid")
	}
	request.Header.Set("Content-Type", "application/json")
	if c.cfg.APIKey != "" {
		request.Header.Set("Authorization", "Bearer "+c.cfg.APIKey)
		// Azure's deployment URLs take a key in this header, and only a JWT as a bearer token.
		if strings.Contains(c.endpoint.Path, "/openai/deployments/") && !strings.Contains(c.cfg.APIKey, ".") {
			request.Header.Set("Api-Key", c.cfg.APIKey)
		}
	}
	for name, value := range c.cfg.Headers {
		request.Header.Set(name, value)
	}

	response, err := c.http.Do(request)
	if err != nil {
		return nil, noResponseError{cmp.Or(context.Cause(ctx), errors.Unwrap(err), err)} // a url.Error repeats the URL
	}
	body, err = io.ReadAll(io.LimitReader(response.Body, int64(len(texts))*maxBytesPerVector))
	if err := errors.Join(err, response.Body.Close()); err != nil {
		return nil, cmp.Or(context.Cause(ctx), fmt.Errorf("reading the response: %w", err))
	}

	if response.StatusCode != http.StatusOK {
		message := c.errorMessage(response.StatusCode, body)
		return nil, &statusError{response.StatusCode, message, target.RetryAfter(response.Header, maxRetryAfter)}
	}
	return body, nil
}

// errorMessage returns the message of an error response, without the API key and the headers.
func (c *client) errorMessage(status int, body []byte) string {
	if status == http.StatusUnauthorized || status == http.StatusForbidden { // may quote the key
		return ""
	}

	var answer struct {
		Error struct{ Message string }
	}
	_ = json.Unmarshal(body, &answer) // any other format is shown as it is
	message := cmp.Or(answer.Error.Message, string(body))

	for _, secret := range slices.AppendSeq([]string{c.cfg.APIKey}, maps.Values(c.cfg.Headers)) {
		if words := strings.Fields(secret); len(words) > 0 { // a scheme such as Bearer may come first
			message = strings.ReplaceAll(message, words[len(words)-1], "***")
		}
	}
	return fmt.Sprintf("%q", truncateUTF8(strings.TrimSpace(message), maxMessageBytes))
}

// explainRequestError adds the provider's address and a fix to the error of a request.
func (c *client) explainRequestError(err error) error {
	fault := &kafkasync.Fault{
		Class: kafkasync.Wait,
		What:  fmt.Sprintf("the embedding provider at %s fails for the field %s", c.endpoint.Host, c.cfg.To),
		Err:   err,
		Risk:  "new and changed texts wait for their vectors; deletes and other fields still arrive",
		Fix:   "wait if the provider has an outage; otherwise check url, model and dimensions under embed",
	}

	status, _ := httpStatusOf(err)
	switch {
	case status == http.StatusUnauthorized, status == http.StatusForbidden:
		fault.Fix = "correct api_key under embed"
	case status == http.StatusTooManyRequests:
		fault.Fix = "check the account's quota, and set tokens_per_minute under embed below the provider's rate limit"
	case c.cfg.Dimensions > 0 && (status == http.StatusBadRequest || status == http.StatusUnprocessableEntity):
		fault.Fix = "check model under embed, and remove dimensions if the provider does not support it; " +
			"Voyage and Mistral take request: {output_dimension: N} instead"
	case errors.Is(err, errBadIndex): // BerriAI/litellm issue 41002
		fault.Fix = "switch off the provider's cache; for LiteLLM, set request: {cache: {no-cache: true}} under embed"
	case errors.Is(err, errModelChanged):
		fault.Fix = "restore the previous model; or, to embed all texts again with the new model, set a new revision under embed"
	}

	if status != 0 || errors.As(err, new(noResponseError)) {
		proxy.Explain(fault, c.endpoint, status)
	}
	return fault
}

// floats is a vector in a response: an array, or base64 if the config file asks for that. Anything
// but a number becomes NaN, so that only this vector is invalid.
type floats []float32

func (f *floats) UnmarshalJSON(text []byte) error {
	if text[0] != '"' {
		*f = make(floats, 0, bytes.Count(text, []byte(","))+1)
		for number := range bytes.SplitSeq(bytes.Trim(text, "[]"), []byte(",")) {
			value, err := strconv.ParseFloat(string(bytes.TrimSpace(number)), 32)
			if err != nil {
				value = math.NaN()
			}
			*f = append(*f, float32(value))
		}
		return nil
	}

	var packed []byte
	if err := json.Unmarshal(text, &packed); err != nil {
		return err
	}
	*f = make(floats, len(packed)/4)
	_, err := binary.Decode(packed, binary.LittleEndian, []float32(*f))
	return err
}

// isValidVector reports whether a vector has a direction, without which no similarity is defined.
func isValidVector(vector []float32) bool {
	var sum float64
	for _, value := range vector {
		sum += math.Abs(float64(value))
	}
	return sum > 0 && !math.IsInf(sum, 0)
}

// bytesPerValue is the approximate size of one vector element in JSON.
const bytesPerValue = 13

// encodeVector returns a vector as a JSON array. Every number has a fraction or an exponent, so
// that a search engine does not map the field as an integer.
func encodeVector(vector []float32) []byte {
	out := append(make([]byte, 0, bytesPerValue*len(vector)), '[')
	for _, value := range vector {
		out = strconv.AppendFloat(out, float64(value), 'g', -1, 32)
		if value == float32(int32(value)) && math.Abs(float64(value)) < 1e6 {
			out = append(out, ".0"...)
		}
		out = append(out, ',')
	}
	out[len(out)-1] = ']'
	return out
}
