package web

import (
	"bytes"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/json"
	"log/slog"
	"net/http"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
)

// api answers the requests.
type api struct {
	cfg      Config
	report   Reporter
	operator Operator
	page     *page
	log      *slog.Logger
}

// routes returns the handler of all requests. /healthz and /readyz need no token, because machines without
// one ask them, and they reveal nothing else.
func (a *api) routes(metrics prometheus.Gatherer) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /healthz", a.healthz)
	mux.HandleFunc("GET /readyz", a.readyz)
	a.orderRoutes(mux)

	read := http.NewServeMux()
	read.HandleFunc("GET /{$}", a.overview)
	read.HandleFunc("GET /tables", a.tables)
	read.HandleFunc("GET /api/status", a.status)
	read.HandleFunc("GET /api/backfills", a.backfills)
	read.HandleFunc("GET /api/stores", a.stores)
	read.Handle("GET /metrics", promhttp.HandlerFor(metrics, promhttp.HandlerOpts{
		ErrorLog: slog.NewLogLogger(a.log.Handler(), slog.LevelWarn),
	}))
	mux.Handle("/", a.guardReads(read))
	return a.guardWrites(mux)
}

// guardWrites requires http.token for every request that is not a read. It checks the token before the path:
// without the token nobody is to learn which paths exist.
func (a *api) guardWrites(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.Method == http.MethodGet || r.Method == http.MethodHead:
			next.ServeHTTP(w, r)
		case a.cfg.Token == "":
			http.Error(w, "nothing can be changed over HTTP: http.token is not set in this node's file", http.StatusForbidden)
		case !hasToken(r, a.cfg.Token):
			unauthorized(w, "this needs http.token as a bearer token")
		default:
			next.ServeHTTP(w, r)
		}
	})
}

// guardReads requires http.read_token, if one is set, for everything that shows the cluster. http.token is
// accepted as well. A browser sends no bearer token when it opens a page, so either may also be the password of basic authentication. For
// changes that is not so: a browser adds the password to the requests of foreign pages too.
func (a *api) guardReads(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, password, _ := r.BasicAuth()
		if a.cfg.ReadToken != "" && !hasToken(r, a.cfg.ReadToken) && !hasToken(r, a.cfg.Token) &&
			!isToken(password, a.cfg.ReadToken) && !isToken(password, a.cfg.Token) {
			w.Header().Add("WWW-Authenticate", `Bearer realm="kafkasync"`)
			w.Header().Add("WWW-Authenticate", `Basic realm="kafkasync: any name, and http.read_token as the password"`)
			http.Error(w, "this needs http.read_token as a bearer token, or as the password of any user", http.StatusUnauthorized)
			return
		}
		w.Header().Set("Cache-Control", "no-store")
		w.Header().Set("X-Content-Type-Options", "nosniff")
		next.ServeHTTP(w, r)
	})
}

func unauthorized(w http.ResponseWriter, text string) {
	w.Header().Set("WWW-Authenticate", `Bearer realm="kafkasync"`)
	http.Error(w, text, http.StatusUnauthorized)
}

// hasToken reports whether the request carries the token as a bearer token.
func hasToken(r *http.Request, token string) bool {
	scheme, got, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	return strings.EqualFold(scheme, "Bearer") && isToken(strings.TrimSpace(got), token)
}

// isToken reports whether got is the token; nothing is if the token is "". It compares hashes, which have one length,
// so that the time taken reveals nothing about the length of the token.
func isToken(got, token string) bool {
	if token == "" {
		return false
	}
	a, b := sha256.Sum256([]byte(got)), sha256.Sum256([]byte(token))
	return subtle.ConstantTimeCompare(a[:], b[:]) == 1
}

func (a *api) healthz(w http.ResponseWriter, _ *http.Request) {
	a.write(w, "text/plain; charset=utf-8", []byte("ok\n"))
}

func (a *api) readyz(w http.ResponseWriter, _ *http.Request) {
	if err := a.report.Ready(); err != nil {
		http.Error(w, "not ready: "+err.Error(), http.StatusServiceUnavailable)
		return
	}
	a.write(w, "text/plain; charset=utf-8", []byte("ready\n"))
}

func (a *api) status(w http.ResponseWriter, r *http.Request) {
	a.json(w, a.report.Status(r.Context()))
}

func (a *api) backfills(w http.ResponseWriter, r *http.Request) {
	a.json(w, list(a.report.Status(r.Context()).Backfills))
}

func (a *api) json(w http.ResponseWriter, v any) {
	body, err := indented(v)
	if err != nil {
		a.fail(w, "encoding the answer", err)
		return
	}
	a.write(w, "application/json", body)
}

func indented(v any) ([]byte, error) {
	var body bytes.Buffer
	enc := json.NewEncoder(&body)
	enc.SetEscapeHTML(false) // read by people and jq, not inside HTML
	enc.SetIndent("", "  ")
	err := enc.Encode(v)
	return body.Bytes(), err
}

func (a *api) overview(w http.ResponseWriter, r *http.Request) {
	status := a.report.Status(r.Context())
	o := newOverview(&status, a.report.History(), time.Now())
	o.TakesOrders = a.cfg.Token != ""
	a.html(w, "overview", o)
}

func (a *api) tables(w http.ResponseWriter, r *http.Request) {
	status := a.report.Status(r.Context())
	a.html(w, "tables", newTablesPage(&status, r.URL.Query(), time.Now()))
}

func (a *api) html(w http.ResponseWriter, template string, data any) {
	body, err := a.page.render(template, data)
	if err != nil {
		a.fail(w, "rendering the status page", err)
		return
	}
	w.Header().Set("Content-Security-Policy", a.page.policy)
	w.Header().Set("Referrer-Policy", "no-referrer")
	a.write(w, "text/html; charset=utf-8", body)
}

// write sends a complete answer. If that fails the client has gone, which is no error of the node.
func (a *api) write(w http.ResponseWriter, contentType string, body []byte) {
	w.Header().Set("Content-Type", contentType)
	if _, err := w.Write(body); err != nil {
		a.log.Debug("answering a request", "err", err)
	}
}

func (a *api) fail(w http.ResponseWriter, doing string, err error) {
	a.log.Error("answering a request", "doing", doing, "err", err)
	http.Error(w, doing+": see the log of this node", http.StatusInternalServerError)
}
