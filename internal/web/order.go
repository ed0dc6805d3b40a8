package web

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"strconv"

	"github.com/kafkasync/kafkasync"
)

// Operator carries out an operator's orders. Its method may be called from many goroutines, and returns
// within 25 s.
type Operator interface {
	// Operate carries the order out, or, for a dry run, describes its effect. After a *Refusal nothing was
	// changed.
	Operate(ctx context.Context, order Order) (Result, error)
}

// Order is one of Recover, SetPosition, Forget, Drop, Pause, Resume, Members, Transfer, Acknowledge, StartBackfill, SteerBackfill, CloseGap,
// SteerStore and ReportStore.
type Order interface {
	// Command returns the command line that gives the order, for the log and the page.
	Command() string
}

// Recover restarts a stopped pipeline, and records the lost changes as gaps. One of
// NewSlot, AdoptSlot and SkipTo is set.
type Recover struct {
	Pipeline  string `json:"-"`
	NewSlot   bool   `json:"new_slot"`
	AdoptSlot bool   `json:"adopt_slot"`
	SkipTo    string `json:"skip_to"`
	AcceptGap bool   `json:"accept_gap"`
}

// SetPosition moves the position from which a pipeline reads.
type SetPosition struct {
	Pipeline string `json:"-"`
	Position string `json:"position"`
	DryRun   bool   `json:"dry_run"`
}

// Forget ends the coverage of a table that no rule captures any more.
type Forget struct {
	Pipeline string `json:"pipeline"`
	Table    string `json:"table"`
	DryRun   bool   `json:"dry_run"`
}

// Drop removes what a pipeline made on its server, and all that the cluster remembers of it.
type Drop struct {
	Pipeline string `json:"-"`
	DryRun   bool   `json:"dry_run"`
}

// Pause makes a pipeline neither read nor publish until Resume.
type Pause struct {
	Pipeline string `json:"-"`
}

// Resume ends a pause.
type Resume struct {
	Pipeline string `json:"-"`
}

// Members changes which nodes belong to the cluster. One of Add and Remove is set.
type Members struct {
	Add    string `json:"add"`    // the id of a node
	Raft   string `json:"raft"`   // host:port at which the others reach the node that is added
	Remove string `json:"remove"` // the id of a node
	DryRun bool   `json:"dry_run"`
}

// Transfer makes another node lead.
type Transfer struct {
	To     string `json:"to"` // the id of a node; "": whichever has received most
	DryRun bool   `json:"dry_run"`
}

// Acknowledge takes the delay messages that were lost so far as dealt with.
type Acknowledge struct{}

// Result is the outcome of an order. As for Status, its JSON is a public contract.
type Result struct {
	Done bool     `json:"done"` // false: a dry run; nothing was changed
	Text string   `json:"text"` // for a person: what was done, or would be
	Gaps []Gap    `json:"gaps"` // recorded by the order, or to be closed by it after a dry run; one without an end gets it with the pipeline's next position
	Left []string `json:"left"` // statements that an operator has to run on the server
	// Backfills are those that the order has started or changed.
	Backfills []Backfill `json:"backfills,omitempty"`
	// Verification is the ID of the verification of a store that the order has begun.
	Verification int `json:"verification,omitempty"`
	// Answer is the record.Answer to a ReportStore.
	Answer json.RawMessage `json:"answer,omitempty"`
}

// Refusal is why an order was not carried out. Nothing was changed.
type Refusal struct { //nolint:errname // a word of the domain, as Fault is
	Code  int // of the HTTP answer
	Fault kafkasync.Fault
}

func (r *Refusal) Error() string { return r.Fault.Error() }

// Unwrap returns the fault.
func (r *Refusal) Unwrap() error { return &r.Fault }

// Failure is the JSON of an answer that is not a Result.
type Failure struct {
	Error string `json:"error"`
	Risk  string `json:"risk"`
	Fix   string `json:"fix"`
}

// maxOrder bounds the body of a request, and maxReport that of the report of a store, which has its query and up to a hundred refused documents.
const maxOrder, maxReport = 64 << 10, 1 << 20

// orderRoutes adds the routes for the orders of an operator. guardWrites has already checked the token there.
func (a *api) orderRoutes(mux *http.ServeMux) {
	route(a, mux, "pipelines/{name}/recover", func(o *Recover, r *http.Request) { o.Pipeline = r.PathValue("name") })
	route(a, mux, "pipelines/{name}/position", func(o *SetPosition, r *http.Request) { o.Pipeline = r.PathValue("name") })
	route(a, mux, "pipelines/{name}/drop", func(o *Drop, r *http.Request) { o.Pipeline = r.PathValue("name") })
	route(a, mux, "pipelines/{name}/pause", func(o *Pause, r *http.Request) { o.Pipeline = r.PathValue("name") })
	route(a, mux, "pipelines/{name}/resume", func(o *Resume, r *http.Request) { o.Pipeline = r.PathValue("name") })
	route(a, mux, "tables/forget", func(*Forget, *http.Request) {})
	route(a, mux, "gaps/close", func(*CloseGap, *http.Request) {})
	route(a, mux, "backfills", func(*StartBackfill, *http.Request) {})
	route(a, mux, "members", func(*Members, *http.Request) {})
	route(a, mux, "acknowledge", func(*Acknowledge, *http.Request) {})
	a.storeRoutes(mux)
	route(a, mux, "transfer", func(*Transfer, *http.Request) {})
	for _, do := range []string{"pause", "resume", "cancel"} {
		mux.HandleFunc("POST /api/backfills/{id}/"+do, func(w http.ResponseWriter, r *http.Request) {
			id, err := strconv.ParseUint(r.PathValue("id"), 10, 64)
			if err != nil {
				a.answer(w, http.StatusNotFound, Failure{Error: "there is no backfill " + r.PathValue("id"), Fix: "GET /api/backfills lists them"})
				return
			}
			operate(a, w, r, func(o *SteerBackfill, _ *http.Request) { o.ID, o.Do = id, do })
		})
	}
}

// route adds the route of an order. complete adds what the path says.
func route[O Order](a *api, mux *http.ServeMux, path string, complete func(*O, *http.Request)) {
	mux.HandleFunc("POST /api/"+path, func(w http.ResponseWriter, r *http.Request) { operate(a, w, r, complete) })
}

// operate reads an order, has it carried out, and answers.
func operate[O Order](a *api, w http.ResponseWriter, r *http.Request, complete func(*O, *http.Request)) {
	var order O
	if err := readOrder(w, r, &order); err != nil {
		code := http.StatusBadRequest
		if tooLarge := (*http.MaxBytesError)(nil); errors.As(err, &tooLarge) {
			code = http.StatusRequestEntityTooLarge
		}
		a.answer(w, code, Failure{Error: "reading the body of the request: " + err.Error(), Fix: "send one JSON object; docs/http.md says which"})
		return
	}
	complete(&order, r)
	result, err := a.operator.Operate(r.Context(), order)
	if err != nil {
		a.answer(w, codeOf(err), failureOf(err))
		return
	}
	result.Gaps, result.Left = list(result.Gaps), list(result.Left)
	a.answer(w, http.StatusOK, result)
}

// readOrder decodes the body of a request. It refuses unknown fields: an order that is carried out without
// one of its fields could do the opposite of its purpose.
func readOrder(w http.ResponseWriter, r *http.Request, order any) error {
	limit := int64(maxOrder)
	if _, report := order.(*ReportStore); report {
		limit = maxReport
	}
	dec := json.NewDecoder(http.MaxBytesReader(w, r.Body, limit))
	dec.DisallowUnknownFields()
	err := dec.Decode(order)
	if errors.Is(err, io.EOF) {
		return errors.New("it is empty")
	}
	if err != nil {
		return err
	}
	if _, err := dec.Token(); !errors.Is(err, io.EOF) {
		return errors.New("something follows the JSON object")
	}
	return nil
}

func codeOf(err error) int {
	var refused *Refusal
	var fault *kafkasync.Fault
	switch {
	case errors.As(err, &refused):
		return refused.Code
	case errors.As(err, &fault):
		return http.StatusConflict // the database does not allow it
	default:
		return http.StatusInternalServerError
	}
}

// failureOf returns an error as JSON, with the risk and the fix of a Fault in fields of their own.
func failureOf(err error) Failure {
	doing, fault := kafkasync.FaultOf(err)
	return Failure{Error: doing + fault.Summary(), Risk: fault.Risk, Fix: fault.Fix}
}

// answer sends an answer to an order.
func (a *api) answer(w http.ResponseWriter, code int, v any) {
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	body, err := indented(v)
	if err != nil {
		a.fail(w, "encoding the answer", err)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(code)
	if _, err := w.Write(body); err != nil {
		a.log.Debug("answering a request", "err", err)
	}
}
