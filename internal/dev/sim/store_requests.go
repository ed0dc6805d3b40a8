package sim

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/kafkasync/kafkasync/internal/store/record"
)

func withEditedReport(r *http.Request, edit func(*record.Report)) (*http.Request, error) {
	var heartbeat struct {
		Format int           `json:"format"`
		Store  string        `json:"store"`
		Report record.Report `json:"report"`
	}
	if err := json.NewDecoder(r.Body).Decode(&heartbeat); err != nil {
		return nil, err
	}

	edit(&heartbeat.Report)
	body, err := json.Marshal(heartbeat)

	r = r.Clone(r.Context())
	r.Body = io.NopCloser(bytes.NewReader(body))
	r.ContentLength = int64(len(body))
	return r, err
}

// RequestLog counts the commands that store processes send.
type RequestLog struct {
	// NoLongPolls makes each long poll fail.
	NoLongPolls atomic.Bool
	// EditReport changes each report on its way to the leader.
	EditReport atomic.Pointer[func(*record.Report)]

	mu     sync.Mutex
	counts map[string]int // by the end of the path
}

// Take returns and resets the counts.
func (l *RequestLog) Take() (counts map[string]int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	counts, l.counts = l.counts, map[string]int{}
	return counts
}

type loggedTransport struct {
	http.RoundTripper
	log *RequestLog
}

func (t loggedTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	kind := r.URL.Path[strings.LastIndex(r.URL.Path, "/")+1:]
	if kind == "listen" && t.log.NoLongPolls.Load() {
		r = r.Clone(r.Context())
		r.URL.Path, r.URL.RawPath = "/api/no-such-route", ""
	}

	if edit := t.log.EditReport.Load(); kind == "report" && edit != nil {
		var err error
		if r, err = withEditedReport(r, *edit); err != nil {
			return nil, err
		}
	}

	t.log.mu.Lock()
	if t.log.counts != nil {
		t.log.counts[kind]++
	}
	t.log.mu.Unlock()
	return t.RoundTripper.RoundTrip(r)
}
