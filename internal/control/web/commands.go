package web

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"strconv"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
)

// Operator executes admin commands. It is safe for concurrent use, and responds within 25 s.
type Operator interface {
	// ExecuteCommand executes the command, or describes its effect in a dry run. After a *Refusal,
	// nothing was changed.
	ExecuteCommand(ctx context.Context, command api.Command) (api.Result, error)
}

// maxCommandBytes limits a request body. maxReportBytes is the limit for a store's report, which
// includes its query and up to 100 rejected documents.
const maxCommandBytes, maxReportBytes = 64 << 10, 1 << 20

// addCommandRoutes adds the routes of the admin commands. requireWriteToken checks their token.
func (h *handlers) addCommandRoutes(mux *http.ServeMux) {
	addCommandRoute(h, mux, "pipelines/{name}/recover", func(o *api.Recover, r *http.Request) { o.Pipeline = r.PathValue("name") })
	addCommandRoute(h, mux, "pipelines/{name}/position", func(o *api.SetPosition, r *http.Request) { o.Pipeline = r.PathValue("name") })
	addCommandRoute(h, mux, "pipelines/{name}/drop", func(o *api.Drop, r *http.Request) { o.Pipeline = r.PathValue("name") })
	addCommandRoute(h, mux, "pipelines/{name}/pause", func(o *api.Pause, r *http.Request) { o.Pipeline = r.PathValue("name") })
	addCommandRoute(h, mux, "pipelines/{name}/resume", func(o *api.Resume, r *http.Request) { o.Pipeline = r.PathValue("name") })

	addCommandRoute(h, mux, "adopt", func(*api.Adopt, *http.Request) {})
	addCommandRoute(h, mux, "tables/forget", func(*api.ForgetTable, *http.Request) {})
	addCommandRoute(h, mux, "gaps/close", func(*api.CloseGap, *http.Request) {})
	addCommandRoute(h, mux, "backfills", func(*api.StartBackfill, *http.Request) {})
	addCommandRoute(h, mux, "members", func(*api.ChangeMembers, *http.Request) {})
	addCommandRoute(h, mux, "acknowledge", func(*api.Acknowledge, *http.Request) {})
	addCommandRoute(h, mux, "consumers/forget", func(*api.ForgetConsumer, *http.Request) {})
	addCommandRoute(h, mux, "consumers/rebuild", func(*api.RebuildConsumer, *http.Request) {})
	addCommandRoute(h, mux, "consumers/explain", func(*api.ExplainRow, *http.Request) {})
	addCommandRoute(h, mux, "consumers/redrive", func(o *api.SettleLetters, _ *http.Request) { o.Discard = false })
	addCommandRoute(h, mux, "consumers/discard", func(o *api.SettleLetters, _ *http.Request) { o.Discard = true })
	addCommandRoute(h, mux, "consumers/skip", func(*api.SkipMessage, *http.Request) {})
	addCommandRoute(h, mux, "deletes", func(*api.DecideDeletes, *http.Request) {})
	addCommandRoute(h, mux, "reload", func(*api.Reload, *http.Request) {})

	addCommandRoute(h, mux, "transfer", func(*api.Transfer, *http.Request) {})
	h.addStoreRoutes(mux)

	for _, do := range []string{"pause", "resume", "cancel"} {
		addCommandRoute(h, mux, "backfills/"+do, func(o *api.ChangeBackfillState, _ *http.Request) { o.Do = do })
		mux.HandleFunc("POST /api/backfills/{id}/"+do, func(w http.ResponseWriter, r *http.Request) {
			id, err := strconv.ParseUint(r.PathValue("id"), 10, 64)
			if err != nil {
				h.writeJSON(w, http.StatusNotFound, api.Failure{
					Error: "there is no backfill " + r.PathValue("id"),
					Fix:   "GET /api/backfills lists the backfills",
				})
				return
			}
			serveCommand(h, w, r, func(o *api.ChangeBackfillState, _ *http.Request) { o.ID, o.Do = id, do })
		})
	}
}

// addCommandRoute adds the route of a command. setPathFields sets the fields that come from the
// path.
func addCommandRoute[O api.Command](h *handlers, mux *http.ServeMux, path string, setPathFields func(*O, *http.Request)) {
	mux.HandleFunc("POST /api/"+path, func(w http.ResponseWriter, r *http.Request) { serveCommand(h, w, r, setPathFields) })
}

// serveCommand decodes a command, executes it, and writes the response.
func serveCommand[O api.Command](h *handlers, w http.ResponseWriter, r *http.Request, setPathFields func(*O, *http.Request)) {
	var command O
	if err := h.readCommand(w, r, &command); err != nil {
		h.writeJSON(w, httpStatusOf(err), errorResponseOf(err))
		return
	}

	setPathFields(&command, r)
	result, err := h.operator.ExecuteCommand(r.Context(), command)
	if err != nil {
		h.writeJSON(w, httpStatusOf(err), errorResponseOf(err))
		return
	}

	result.Gaps = api.EmptyIfNil(result.Gaps)
	result.Left = api.EmptyIfNil(result.Left)
	if isFromStoreProcess(&command) { // nobody reads these, and indenting them is costly
		h.writeCompactJSON(w, result)
		return
	}
	h.writeJSON(w, http.StatusOK, result)
}

func isFromStoreProcess(command any) bool {
	switch command.(type) {
	case *api.StoreHeartbeat, *api.AllStoresLongPoll:
		return true
	}
	return false
}

// readCommand reads a request body into command. Its error is an api.Refusal.
func (h *handlers) readCommand(w http.ResponseWriter, r *http.Request, command any) error {
	limit := int64(maxCommandBytes)
	if isFromStoreProcess(command) {
		limit = maxReportBytes
	}

	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, limit))
	if err != nil {
		return unreadableBody(err)
	}
	if isFromStoreProcess(command) {
		if err := h.checkFormat(r, body); err != nil {
			return err
		}
	}

	if err := decodeCommand(body, command); err != nil {
		return unreadableBody(err)
	}
	return nil
}

func unreadableBody(err error) error {
	code := http.StatusBadRequest
	if errors.As(err, new(*http.MaxBytesError)) {
		code = http.StatusRequestEntityTooLarge
	}
	return api.Refuse(code, "reading the request body: "+err.Error(), "", "send one JSON object; see docs/reference/http.md")
}

// decodeCommand rejects unknown fields: ignoring one, such as a misspelled dry_run, could do the
// opposite of what was intended.
func decodeCommand(body []byte, command any) error {
	dec := json.NewDecoder(bytes.NewReader(body))
	dec.DisallowUnknownFields()
	err := dec.Decode(command)
	if errors.Is(err, io.EOF) {
		return errors.New("the body is empty")
	}
	if err != nil {
		return err
	}

	if _, err := dec.Token(); !errors.Is(err, io.EOF) {
		return errors.New("unexpected data after the JSON object")
	}
	return nil
}

func httpStatusOf(err error) int {
	if refused, ok := errors.AsType[*api.Refusal](err); ok {
		return refused.Code
	}
	if errors.As(err, new(*kafkasync.Fault)) {
		return http.StatusConflict // the database does not allow it
	}
	return http.StatusInternalServerError
}

// errorResponseOf converts an error to the JSON response body. A Fault's risk and fix get separate
// fields.
func errorResponseOf(err error) api.Failure {
	doing, fault := kafkasync.FaultOf(err)
	return api.Failure{Error: doing + fault.Summary(), Risk: fault.Risk, Fix: fault.Fix}
}
