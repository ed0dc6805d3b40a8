package web

import (
	"crypto/sha256"
	_ "embed"
	"encoding/base64"
	"fmt"
	"html/template"
	"net/http"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/status/health"
	"github.com/kafkasync/kafkasync/internal/lib/human"
)

//go:embed page.html
var pageHTML string

//go:embed page_consumers.html
var consumersHTML string

//go:embed page_backfills.html
var backfillsHTML string

//go:embed page.css
var pageCSS string

//go:embed page.js
var pageJS string

// page renders the overview and all other pages. They work without JavaScript;
// the script refetches the page and changes what differs. The pages load no external
// resources, so they work without internet access.
type page struct {
	template *template.Template
	// Content-Security-Policy: allows this style, this script and requests to this node, and
	// nothing else
	policy string
}

func newPage() (*page, error) {
	t, err := template.New("page").Funcs(template.FuncMap{
		"size":    human.Size,
		"seconds": human.Seconds,
		"span":    human.Duration,
		"grouped": human.WithCommas[int64],
		"count":   human.Pluralize,
		"joined":  human.ListUpTo,
		"blocks":  blocksOf,
		"rate":    human.FormatRate,
	}).Parse(pageHTML + consumersHTML + backfillsHTML)
	if err != nil {
		return nil, fmt.Errorf("parsing the status page: %w", err)
	}

	return &page{
		template: t,
		policy: fmt.Sprintf("default-src 'none'; img-src data:; style-src %s; script-src %s; connect-src 'self'; "+
			"base-uri 'none'; form-action 'self'; frame-ancestors 'none'",
			cspHash(pageCSS), cspHash(pageJS)),
	}, nil
}

func cspHash(text string) string {
	sum := sha256.Sum256([]byte(text))
	return "'sha256-" + base64.StdEncoding.EncodeToString(sum[:]) + "'"
}

// pageLayout is the layout data that all pages share.
type pageLayout struct {
	Title string
	Page  string // the name of the template
	// Live makes the page reload itself if JavaScript is off. It is unset on the page with a search
	// box, where a reload would discard the input.
	Live bool
	// Login is the link that asks for a token, and then returns to the page. It is "" if the
	// request has a token, or if the node has none.
	Login       string
	Authorized  bool // the request may see row data
	TakesOrders bool // this node has http.token
	Cluster     api.Cluster
	NodeLinks   []nodeLink // shown while this node does not respond
	Verdict     health.Verdict
	Withheld    int // the number of entries in the list of withheld deletes
	CSS         template.CSS
	JS          template.JS

	now time.Time
}

func (h *handlers) newPageLayout(r *http.Request, name string, s *api.Status) pageLayout {
	now := time.Now()
	f := pageLayout{
		Page:        name,
		Authorized:  h.hasReadAccess(r),
		TakesOrders: h.cfg.Token != "",
		Cluster:     s.Cluster,
		NodeLinks:   h.linksToOtherNodes(s.Cluster.Nodes, pathOfPage(name, r.URL.Query())),
		Verdict:     health.Evaluate(s, now),
		Withheld:    len(s.WithheldDeletes),
		CSS:         template.CSS(pageCSS),
		JS:          template.JS(pageJS),
		now:         now,
	}
	f.Title = f.Verdict.Text + " · kafkasync"

	if !f.Authorized && f.TakesOrders {
		f.Login = loginLink(name, r.URL.Query())
	}
	return f
}

// nodeLink leads to the same page on another node. URL is "" if the address is unknown or hidden.
type nodeLink struct{ ID, URL string }

func (h *handlers) linksToOtherNodes(nodes []api.Node, path string) (links []nodeLink) {
	if len(nodes) < 2 {
		return nil
	}

	scheme := "http"
	if h.cfg.CertFile != "" {
		scheme = "https"
	}

	for i := range nodes {
		if nodes[i].ID == h.cfg.NodeID || !nodes[i].Reachable {
			continue
		}

		link := nodeLink{ID: nodes[i].ID}
		if address := nodes[i].Address; address != "" && address != api.Hidden {
			link.URL = scheme + "://" + address + "/" + path
		}
		links = append(links, link)
	}
	return links
}

// problemView is a problem as the pages show it.
type problemView struct {
	health.Problem
	Began string // when the problem began, and how long ago; "" if unknown
	Login string // see pageLayout.Login; "" unless a token would show more of the problem
}

func (l *pageLayout) viewProblems(problems []health.Problem) []problemView {
	views := make([]problemView, len(problems))

	for i := range problems {
		p := &problems[i]
		views[i].Problem = *p

		if !p.Since.IsZero() {
			views[i].Began = l.formatMoment(p.Since)
		}
		if l.Page == "consumer" { // it needs no link to itself
			views[i].Consumer = ""
		}
		if p.Redacted {
			views[i].Detail = human.Join(". ", p.Detail, "The full text can quote row data, and needs a token.")
			views[i].Login = l.Login
		}
	}

	return views
}

// formatTime formats a time in UTC, as the logs of servers have it. It omits the date of today.
func (l *pageLayout) formatTime(t time.Time) string {
	if t = t.UTC(); t.Format(time.DateOnly) == l.now.UTC().Format(time.DateOnly) {
		return t.Format(time.TimeOnly) + " UTC"
	}
	return t.Format(time.DateTime) + " UTC"
}

// formatAge formats the time since t, which another node's clock may have put into the future.
func (l *pageLayout) formatAge(t time.Time) string {
	return human.Seconds(max(0, l.now.Sub(t).Round(time.Second).Seconds())) + " ago"
}

func (l *pageLayout) formatMoment(t time.Time) string {
	return l.formatTime(t) + " (" + l.formatAge(t) + ")"
}
