package web

import (
	"bytes"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/json"
	"log/slog"
	"net/http"
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/lib/handshake"
)

// handlers serves the HTTP requests.
type handlers struct {
	cfg      Config
	report   Reporter
	operator Operator
	page     *page
	public   *allowList
	log      *slog.Logger

	wrongTokens      handshake.Refusals
	refusedProcesses handshake.Refusals
}

// routes returns the root handler. /healthz and /readyz need no token, because probes usually have
// none, and they reveal only liveness and readiness.
func (h *handlers) routes(metrics prometheus.Gatherer) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /healthz", h.healthz)
	mux.HandleFunc("GET /readyz", h.readyz)
	h.addCommandRoutes(mux)

	read := http.NewServeMux()
	read.HandleFunc("GET /{$}", h.serveOverview)
	read.HandleFunc("GET /tables", h.serveTablesPage)
	read.HandleFunc("GET /store", h.serveStorePage)
	read.HandleFunc("GET /consumers", h.serveConsumersPage)
	read.HandleFunc("GET /consumer", h.serveConsumerPage)
	read.HandleFunc("GET /backfills", h.serveBackfillsPage)
	read.HandleFunc("GET /deletes", h.serveDeletesPage)
	read.HandleFunc("GET /events", h.serveEventsPage)
	read.HandleFunc("GET /login", h.serveLogin)
	read.HandleFunc("GET /api/status", h.serveStatus)
	read.HandleFunc("GET /api/backfills", h.serveBackfills)
	read.HandleFunc("GET /api/deletes", h.serveDeletes)
	read.HandleFunc("GET /api/stores", h.serveStores)
	read.HandleFunc("GET /api/events", h.serveEvents)
	read.Handle("GET /metrics", promhttp.HandlerFor(metrics, promhttp.HandlerOpts{
		ErrorLog: slog.NewLogLogger(h.log.Handler(), slog.LevelWarn),
	}))
	mux.Handle("/", h.requireReadToken(read))
	return withCommonHeaders(h.slowWrongTokens(h.requireWriteToken(mux)))
}

// withCommonHeaders sets the headers that every response needs. It wraps all routes, because
// refusals, redirects and the metrics do not pass through write.
func withCommonHeaders(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Cache-Control", "no-store")
		w.Header().Set("X-Content-Type-Options", "nosniff")
		next.ServeHTTP(w, r)
	})
}

// fromPageHeader marks the commands of the status page. Their wrong token must not get a 401, after
// which a browser forgets the password of its login.
const fromPageHeader = "Kafkasync-Page"

// requireWriteToken requires http.token for every request that is not a read. It checks the token
// before routing, so that an unauthenticated client cannot learn which paths exist.
func (h *handlers) requireWriteToken(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.Method == http.MethodGet || r.Method == http.MethodHead:
			next.ServeHTTP(w, r)
		case h.cfg.Token == "":
			http.Error(w, "the admin API is disabled: http.token is not set in this node's config file", http.StatusForbidden)
		case !hasToken(r, h.cfg.Token) && r.Header.Get(fromPageHeader) != "":
			h.writeJSON(w, http.StatusForbidden, api.Failure{Error: "Invalid token."})
		case !hasToken(r, h.cfg.Token):
			w.Header().Set("WWW-Authenticate", `Bearer realm="kafkasync"`)
			http.Error(w, "this endpoint requires the value of http.token as a bearer token", http.StatusUnauthorized)
		default:
			next.ServeHTTP(w, r)
		}
	})
}

// requireReadToken protects the routes that show cluster state. If http.read_token is set, a
// request must carry either that token or http.token. The token may also be the Basic
// authentication password, because a browser sends no bearer token. Write requests do not accept
// Basic authentication, because a browser also sends that password with cross-site requests.
func (h *handlers) requireReadToken(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if h.cfg.ReadToken != "" && !h.hasReadAccess(r) {
			w.Header().Add("WWW-Authenticate", `Bearer realm="kafkasync"`)
			w.Header().Add("WWW-Authenticate", `Basic realm="kafkasync: enter any user name, and http.read_token as the password"`)
			http.Error(w, "this endpoint requires the value of http.read_token as a bearer token, "+
				"or as the Basic authentication password with any user name", http.StatusUnauthorized)
			return
		}
		next.ServeHTTP(w, r)
	})
}

// hasToken reports whether the request carries the token as a bearer token.
func hasToken(r *http.Request, token string) bool {
	scheme, got, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	return strings.EqualFold(scheme, "Bearer") && tokensEqual(strings.TrimSpace(got), token)
}

// tokensEqual reports whether got equals token; false if token is "". It compares fixed-length
// hashes, so that the timing does not reveal the token's length.
func tokensEqual(got, token string) bool {
	if token == "" {
		return false
	}
	a, b := sha256.Sum256([]byte(got)), sha256.Sum256([]byte(token))
	return subtle.ConstantTimeCompare(a[:], b[:]) == 1
}

func (h *handlers) healthz(w http.ResponseWriter, _ *http.Request) {
	h.write(w, http.StatusOK, "text/plain; charset=utf-8", []byte("ok\n"))
}

func (h *handlers) readyz(w http.ResponseWriter, _ *http.Request) {
	if err := h.report.Ready(); err != nil {
		http.Error(w, "not ready: "+err.Error(), http.StatusServiceUnavailable)
		return
	}
	h.write(w, http.StatusOK, "text/plain; charset=utf-8", []byte("ready\n"))
}

func (h *handlers) serveStatus(w http.ResponseWriter, r *http.Request) {
	if r.URL.Query().Get("tables") == "summary" {
		h.writeJSON(w, http.StatusOK, h.summaryFor(r))
		return
	}
	h.writeJSON(w, http.StatusOK, h.statusFor(r))
}

func (h *handlers) serveBackfills(w http.ResponseWriter, r *http.Request) {
	h.writeJSON(w, http.StatusOK, api.EmptyIfNil(h.statusFor(r).Backfills))
}

func (h *handlers) writeJSON(w http.ResponseWriter, code int, v any) {
	body, err := encodeResponse(v)
	if err != nil {
		h.writeInternalError(w, "encoding the response", err)
		return
	}
	h.write(w, code, "application/json", body)
}

func (h *handlers) writeCompactJSON(w http.ResponseWriter, v any) {
	body, err := json.Marshal(v)
	if err != nil {
		h.writeInternalError(w, "encoding the response", err)
		return
	}
	h.write(w, http.StatusOK, "application/json", body)
}

func (h *handlers) serveOverview(w http.ResponseWriter, r *http.Request) {
	status := h.summaryFor(r)
	o := newOverview(h.newPageLayout(r, "overview", &status), &status, h.report.History())
	o.Events = o.viewEvents(h.eventsFor(r), "", maxRecentEvents)
	h.writeHTML(w, http.StatusOK, "overview", o)
}

func (h *handlers) serveTablesPage(w http.ResponseWriter, r *http.Request) {
	status := h.statusFor(r)
	h.writeHTML(w, http.StatusOK, "tables", newTablesPage(h.newPageLayout(r, "tables", &status), &status, r.URL.Query()))
}

// writeHTML renders one of the pages in page.html.
func (h *handlers) writeHTML(w http.ResponseWriter, code int, template string, data any) {
	var body bytes.Buffer
	if err := h.page.template.ExecuteTemplate(&body, template, data); err != nil {
		h.writeInternalError(w, "rendering the status page", err)
		return
	}
	w.Header().Set("Content-Security-Policy", h.page.policy)
	w.Header().Set("Referrer-Policy", "no-referrer")
	h.write(w, code, "text/html; charset=utf-8", body.Bytes())
}

// write sends a complete response. A failure means that the client has disconnected, so it is
// logged only at debug level.
func (h *handlers) write(w http.ResponseWriter, code int, contentType string, body []byte) {
	w.Header().Set("Content-Type", contentType)
	w.WriteHeader(code)
	if _, err := w.Write(body); err != nil {
		h.log.Debug("could not respond to an HTTP request", "err", err)
	}
}

func (h *handlers) writeInternalError(w http.ResponseWriter, doing string, err error) {
	h.log.Error("could not respond to an HTTP request", "doing", doing, "err", err)
	http.Error(w, doing+" failed; see this node's log", http.StatusInternalServerError)
}
