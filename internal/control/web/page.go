package web

import (
	"crypto/sha256"
	_ "embed"
	"encoding/base64"
	"fmt"
	"html/template"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/status/health"
	"github.com/kafkasync/kafkasync/internal/lib/human"
)

//go:embed page.html
var pageHTML string

//go:embed page.css
var pageCSS string

//go:embed page.js
var pageJS string

// page renders the overview, and the store and tables pages. They work without JavaScript; the
// script refetches the page and swaps in the parts that changed. The pages load no external
// resources, so they work without internet access.
type page struct {
	template *template.Template
	// Content-Security-Policy: allows this style, this script and requests to this node, and
	// nothing else
	policy string
}

func newPage() (*page, error) {
	t, err := template.New("page").Funcs(template.FuncMap{
		"size": human.Size, "seconds": human.Seconds, "span": human.Duration, "grouped": human.WithCommas[int64], "count": human.Pluralize, "joined": human.ListUpTo,
		"steps": splitIntoSteps,
	}).Parse(pageHTML)
	if err != nil {
		return nil, fmt.Errorf("parsing the status page: %w", err)
	}
	return &page{
		template: t,
		policy: fmt.Sprintf("default-src 'none'; img-src data:; style-src %s; script-src %s; connect-src 'self'; base-uri 'none'; form-action 'self'; frame-ancestors 'none'",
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
	// Live makes the page reload itself if JavaScript is off. It is unset on the page with a search
	// box, where a reload would discard the input.
	Live    bool
	Cluster api.Cluster
	Verdict health.Verdict
	CSS     template.CSS
	JS      template.JS
}

func newPageLayout(s *api.Status, now time.Time) pageLayout {
	f := pageLayout{Cluster: s.Cluster, Verdict: health.Evaluate(s, now), CSS: template.CSS(pageCSS), JS: template.JS(pageJS)}
	f.Title = f.Verdict.Text + " · kafkasync"
	return f
}
