package web

import (
	"cmp"
	"net/http"
	"reflect"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/status/health"
	"github.com/kafkasync/kafkasync/internal/store/condition"
)

// hasReadAccess reports whether a request carries http.read_token or http.token.
func (h *handlers) hasReadAccess(r *http.Request) bool {
	_, password, _ := r.BasicAuth()
	return hasToken(r, h.cfg.ReadToken) || hasToken(r, h.cfg.Token) ||
		tokensEqual(password, h.cfg.ReadToken) || tokensEqual(password, h.cfg.Token)
}

// statusFor returns the status that a request may see.
func (h *handlers) statusFor(r *http.Request) api.Status {
	return visibleTo(h, r, h.report.Status(r.Context()))
}

// summaryFor is like statusFor, but returns the summary.
func (h *handlers) summaryFor(r *http.Request) api.Status {
	return visibleTo(h, r, h.report.Summary(r.Context()))
}

// eventsFor returns the events that a request may see, the oldest first.
func (h *handlers) eventsFor(r *http.Request) []api.Event {
	all := slices.Clone(visibleTo(h, r, h.report.Events()))
	for i := range all {
		all[i].ForVisitors = ""
	}
	return all
}

// visibleTo returns what a request may see of a value. Only a token counts, and neither the
// listener nor the Host header: a proxy or a sidecar connects from loopback, and with DNS
// rebinding, so does any web page that the operator opens.
func visibleTo[T any](h *handlers, r *http.Request, value T) T {
	if h.hasReadAccess(r) {
		return value
	}

	var public T
	h.public.copy(reflect.ValueOf(&public).Elem(), reflect.ValueOf(value), false)
	return public
}

// copy copies the public parts of from into to, which is zero. listed says whether the field that
// holds from is public.
func (l *allowList) copy(to, from reflect.Value, listed bool) {
	switch kind := from.Kind(); {
	case from.IsZero(), kind == reflect.Interface:

	case kind == reflect.Struct && from.Type() != reflect.TypeFor[time.Time]():
		l.copyStruct(to, from)

	case kind == reflect.Pointer:
		to.Set(reflect.New(from.Type().Elem()))
		l.copy(to.Elem(), from.Elem(), listed)

	case kind == reflect.Slice && from.Type().Elem().Kind() != reflect.Uint8:
		to.Set(reflect.MakeSlice(from.Type(), from.Len(), from.Len()))
		for i := range from.Len() {
			l.copy(to.Index(i), from.Index(i), listed)
		}

	case kind == reflect.Map && listed:
		to.Set(reflect.MakeMapWithSize(from.Type(), from.Len()))
		for key, value := range from.Seq2() {
			public := reflect.New(value.Type()).Elem()
			l.copy(public, value, listed)
			to.SetMapIndex(key, public)
		}

	case listed, kind == reflect.String && slices.Contains(l.constants, from.String()):
		to.Set(from)

	case kind == reflect.String:
		to.SetString(api.Hidden)
	}
}

func (l *allowList) copyStruct(to, from reflect.Value) {
	for _, field := range l.fieldsOf(from.Type()) {
		if field.isWhole {
			to.Field(field.index).Set(from.Field(field.index))
		} else {
			l.copy(to.Field(field.index), from.Field(field.index), field.listed)
		}
	}

	// These types have sentences of several parts, or fields that are absent instead of hidden.
	switch public := to.Addr().Interface().(type) {
	case *kafkasync.Fault:
		hidden := &kafkasync.Fault{What: api.Hidden, Fix: condition.FixNeedsToken}
		*public = *cmp.Or(condition.FaultForVisitor(new(from.Interface().(kafkasync.Fault))), hidden)
		public.Fix = l.adaptFix(public.Fix)
	case *api.LastError:
		if public.Fault != nil && public.Fault.Kind != "" {
			public.Error = public.Fault.Error()
		}
	case *api.Status:
		problems := health.ProblemsByID(public)
		for i := range public.Problems {
			public.Problems[i].Text = cmp.Or(problems[public.Problems[i].ID].What, api.Hidden)
		}
	case *api.UnconfirmedProblem:
		public.Text = cmp.Or(public.ForVisitors, api.Hidden)
	case *api.Store:
		public.Query = ""
		if public.Conditions != nil { // the error and the warnings repeat them
			public.SetConditions(public.Conditions)
		}
	case *condition.Condition:
		public.Text = new(from.Interface().(condition.Condition)).ForVisitor()
		public.Fix = l.adaptFix(public.Fix)
	case *api.Event:
		event := from.Interface().(api.Event)
		public.Text = l.eventText(event)
		public.Detail = ""
		if public.AfterStore != "" {
			public.AfterStore = cmp.Or(event.ForVisitors, ": "+api.Hidden)
			public.NameStores()
		}
	}
}

// adaptFix tells the visitors of a node without any token how to get one.
func (l *allowList) adaptFix(fix string) string {
	if fix == condition.FixNeedsToken && !l.hasToken {
		return condition.FixNeedsNewToken
	}
	return fix
}

func (l *allowList) eventText(e api.Event) string {
	switch {
	case slices.Contains(l.events, e.Kind):
		return e.Text
	case e.ForVisitors != "":
		return e.ForVisitors
	case e.Store != "":
		return api.StoreSubject(e.Store) + ": " + api.Hidden
	case e.Pipeline != "":
		return "Pipeline " + e.Pipeline + ": " + api.Hidden
	}
	return api.Hidden
}
