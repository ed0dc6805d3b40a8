package web

import (
	"net/http"
	"slices"

	"github.com/kafkasync/kafkasync/internal/control/api"
)

// hiddenReason replaces the reason for a rejection, which often quotes a field's value.
const hiddenReason = "the reason needs a token, because it can quote row data; 'kafkasync store list' shows it"

// hasReadAccess reports whether a request carries http.read_token or http.token.
func (h *handlers) hasReadAccess(r *http.Request) bool {
	_, password, _ := r.BasicAuth()
	return hasToken(r, h.cfg.ReadToken) || hasToken(r, h.cfg.Token) ||
		tokensEqual(password, h.cfg.ReadToken) || tokensEqual(password, h.cfg.Token)
}

// statusFor returns the status that a request may see.
func (h *handlers) statusFor(r *http.Request) api.Status {
	return h.redact(r, h.report.Status(r.Context()))
}

// summaryFor is like statusFor, but returns the summary.
func (h *handlers) summaryFor(r *http.Request) api.Status {
	return h.redact(r, h.report.Summary(r.Context()))
}

// redact removes what a request may not see. Listening on loopback does not protect row data: with
// DNS rebinding, any web page that the operator opens can send a GET.
func (h *handlers) redact(r *http.Request, status api.Status) api.Status {
	if h.hasReadAccess(r) {
		return status
	}

	status.Pipelines = slices.Clone(status.Pipelines)
	for i := range status.Pipelines {
		status.Pipelines[i].Throttle = redactThrottle(status.Pipelines[i].Throttle)
	}

	status.Stores = slices.Clone(status.Stores)
	for i := range status.Stores {
		s := &status.Stores[i]
		s.SetConditions(s.Conditions.WithoutRowData())
		s.Query = "" // its literals can be keys or personal data
		s.Throttle = redactThrottle(s.Throttle)
		s.Rejected = slices.Clone(s.Rejected)
		for j := range s.Rejected {
			s.Rejected[j].Why = hiddenReason
		}
	}
	return status
}

func redactThrottle(t *api.Throttle) *api.Throttle {
	if t == nil {
		return nil
	}
	redacted := *t
	redacted.Why, _ = t.Reason()
	return &redacted
}
