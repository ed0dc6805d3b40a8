// Package devembed is a fake embedding provider. It follows the API reference of OpenAI's
// POST /v1/embeddings, counts the texts, and fails on demand.
package devembed

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"math"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
)

// Fault is a way in which a provider fails.
type Fault string

// The faults. All but Reordered make every request fail.
const (
	None            Fault = ""
	RateLimited     Fault = "status 429" // with Retry-After: RetryAfter
	Broken          Fault = "status 500"
	Silent          Fault = "a timeout"
	Short           Fault = "a short answer"
	Reordered       Fault = "a reordered answer"
	WrongDimensions Fault = "wrong dimensions"
	OtherModel      Fault = "another model behind the name"
)

const (
	// RetryAfter is the number of seconds in the Retry-After header of a simulated 429 response.
	RetryAfter = 7
	// Poison makes a request fail with status 500 if any of its texts contains this string.
	// llama.cpp fails in the same way on a long text.
	Poison = "POISON"
	// NotANumber gives a text that contains this string a vector of nulls, which is how TEI writes
	// NaN.
	NotANumber = "NOT A NUMBER"
	// probe is the text with which kafkasync tests a provider (embedding.Probe).
	// ReadAndResetRequestCounts does not count it as a text.
	probe = "kafkasync probe"
)

// Provider is an http.Handler that fakes OpenAI's embeddings API.
type Provider struct {
	Dimensions int
	APIKey     string // required unless ""

	mu              sync.Mutex
	fault           Fault
	texts, requests int
}

// SetFault makes all following requests fail in the given way. Pass None to make them succeed
// again.
func (p *Provider) SetFault(fault Fault) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.fault = fault
}

// ReadAndResetRequestCounts returns the numbers of embedded texts and of requests since the last
// call. The fixed text with which kafkasync tests a provider is not counted as a text.
func (p *Provider) ReadAndResetRequestCounts() (texts, requests int) {
	p.mu.Lock()
	defer p.mu.Unlock()

	texts, requests = p.texts, p.requests
	p.texts = 0
	p.requests = 0
	return texts, requests
}

// FakeEmbedding returns a pseudorandom vector that is determined by the model and the text.
func FakeEmbedding(model, text string, dimensions int) []float32 {
	random := rand.New(rand.NewChaCha8(sha256.Sum256([]byte(model + "\x00" + text))))
	vector := make([]float32, dimensions)
	scale := float32(math.Sqrt(12 / float64(dimensions)))
	for i := range vector {
		vector[i] = (random.Float32() - 0.5) * scale
	}
	return vector
}

type request struct {
	Model    string   `json:"model"`
	Input    []string `json:"input"`
	Encoding string   `json:"encoding_format"`
}

func (p *Provider) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var in request
	err := json.NewDecoder(r.Body).Decode(&in)

	p.mu.Lock()
	fault := p.fault
	p.requests++
	p.mu.Unlock()

	key := strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer ")
	switch {
	case r.Method != http.MethodPost || r.URL.Path != "/v1/embeddings":
		writeError(w, http.StatusNotFound, "no such route, with the key "+key)
	case key != p.APIKey:
		writeError(w, http.StatusUnauthorized, "wrong key: "+key)
	case err != nil || len(in.Input) == 0 || len(in.Input) > 2048 || slices.Contains(in.Input, ""):
		writeError(w, http.StatusBadRequest, "invalid input")
	case fault == RateLimited:
		w.Header().Set("Retry-After", strconv.Itoa(RetryAfter))
		writeError(w, http.StatusTooManyRequests, "rate limit reached")
	case fault == Broken || strings.Contains(strings.Join(in.Input, " "), Poison):
		writeError(w, http.StatusInternalServerError, "cannot process the input")
	case fault == Silent:
		<-r.Context().Done()
	default:
		p.writeEmbeddings(w, &in, fault)
	}
}

func writeError(w http.ResponseWriter, status int, message string) {
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(map[string]any{"error": map[string]any{"message": message}}) // the client may be gone
}

func (p *Provider) writeEmbeddings(w http.ResponseWriter, in *request, fault Fault) {
	model := in.Model
	if fault == OtherModel {
		model = "other"
	}
	dimensions := p.Dimensions
	if fault == WrongDimensions {
		dimensions++
	}

	var data []map[string]any
	tokens := 0
	for i, text := range in.Input {
		vector := FakeEmbedding(model, text, dimensions)
		item := map[string]any{"object": "embedding", "index": i, "embedding": vector}
		if in.Encoding == "base64" {
			item["embedding"], _ = binary.Append(nil, binary.LittleEndian, vector) // never fails for floats
		}
		if strings.Contains(text, NotANumber) {
			item["embedding"] = make([]any, dimensions)
		}
		data = append(data, item)
		tokens += (len(text) + 3) / 4
	}

	if fault == Short {
		data = data[:len(data)-1]
	}
	if fault == Reordered {
		slices.Reverse(data)
	}

	p.mu.Lock()
	p.texts += len(slices.DeleteFunc(in.Input, func(text string) bool { return text == probe }))
	p.mu.Unlock()

	_ = json.NewEncoder(w).Encode(map[string]any{ // the client may be gone
		"object": "list",
		"model":  in.Model,
		"data":   data,
		"usage":  map[string]int{"prompt_tokens": tokens, "total_tokens": tokens},
	})
}
