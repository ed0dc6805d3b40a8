package web

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/lib/format"
	"github.com/kafkasync/kafkasync/internal/lib/handshake"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// refusedProcessFor is how long the status reports a refused store process, which calls every
// second.
const refusedProcessFor = 10 * time.Second

// slowWrongTokens logs a request with a wrong token, and holds it back. It also covers the reads
// that need no token, because their responses show whether a token was right.
func (h *handlers) slowWrongTokens(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		hasTokens := h.cfg.Token != "" || h.cfg.ReadToken != ""
		if hasTokens && r.Header.Get("Authorization") != "" && !h.hasReadAccess(r) {
			h.logWrongToken(r.RemoteAddr)
			wait.For(r.Context(), handshake.Penalty)
		}
		next.ServeHTTP(w, r)
	})
}

func (h *handlers) logWrongToken(address string) {
	host := handshake.HostOf(address)
	if h.wrongTokens.Record(handshake.Refusal{Who: host, Reason: handshake.ErrWrongToken}) {
		h.log.Warn("an HTTP client has used a wrong token", "from", host)
	}
}

// checkFormat returns an api.Refusal if a request comes from a store process with another format.
// It reads only that field, because the others may have changed.
func (h *handlers) checkFormat(r *http.Request, body []byte) error {
	var sent struct{ Format int }
	if json.Unmarshal(body, &sent) != nil || sent.Format == format.Number {
		return nil //nolint:nilerr // decodeCommand explains a malformed body
	}

	refusal := handshake.Refusal{
		Who:    handshake.HostOf(r.RemoteAddr),
		Reason: format.MismatchError{Ours: format.Number, Theirs: sent.Format},
	}
	fault := otherFormatFault(refusal)
	if h.refusedProcesses.Record(refusal) {
		h.log.WarnContext(r.Context(), "refused a store process", "from", refusal.Who, "err", fault)
	}
	return &api.Refusal{Code: api.OtherFormat, Fault: *fault}
}

// RefusedProcess returns nil unless a store process with another format keeps calling this node.
func (s *Server) RefusedProcess() *kafkasync.Fault {
	recent := s.handlers.refusedProcesses.Within(refusedProcessFor)
	if len(recent) == 0 {
		return nil
	}
	return otherFormatFault(slices.MinFunc(recent, handshake.Refusal.Compare))
}

func otherFormatFault(r handshake.Refusal) *kafkasync.Fault {
	fault := &kafkasync.Fault{
		What: fmt.Sprintf("the store process at %s runs %v, and cannot work with the node that it calls", r.Who, r.Reason),
		Fix:  "upgrade the nodes to the release of that store process",
	}
	if format.IsOlder(r.Reason) {
		fault.Fix = "upgrade that store process to the release of the nodes"
	}
	return fault
}
