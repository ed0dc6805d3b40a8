//go:build browser

package web_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/web"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

const indexerPage = "/consumer?name=the-search-indexer-of-the-shop"

func (b *tab) setWidth(width int) {
	b.t.Helper()
	b.call("Emulation.setDeviceMetricsOverride", params{"width": width, "height": 1500, "deviceScaleFactor": 1, "mobile": false}, nil)
}

// visitPage opens a page, and does not mistake the previous one for it.
func (b *tab) visitPage(address string) {
	b.t.Helper()
	b.eval(`$("#updated")?.remove()`)
	b.open(address)
}

func (b *tab) saveScreenshot(name string) {
	b.t.Helper()
	var picture struct{ Data []byte }
	b.call("Page.captureScreenshot", params{}, &picture)

	if err := os.MkdirAll(screenshotDir, 0o750); err != nil {
		b.t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(screenshotDir, name+".png"), picture.Data, 0o600); err != nil {
		b.t.Fatal(err)
	}
}

// press confirms the button whose command line begins with these words, and waits for the outcome.
func (b *tab) press(command, outcome string) {
	b.t.Helper()
	button := fmt.Sprintf("button[data-command^=%q]", "kafkasync "+command)

	b.await(fmt.Sprintf("$(%q) !== null", button))
	b.click(button, 1)
	b.submit("#order [name=token]", "s3cret")
	b.awaitText("#order-outcome", outcome)
	b.click("#order [name=leave]", 1)
}

// fillIn sets some fields of a form, and sends it with the token.
func (b *tab) fillIn(part string, fields map[string]string) {
	b.t.Helper()
	for name, value := range fields {
		b.eval(fmt.Sprintf(`$("%s [name=%s]").value = %q`, part, name, value))
	}
	b.submit(part+" [name=token]", "s3cret")
}

func TestConsumerPages_FitAndHideRowDataInBrowser(t *testing.T) {
	node := startServer(t, web.Config{Token: "s3cret"}, busyConsumers(), prometheus.NewRegistry())
	b := openTab(t)

	for who, site := range map[string]string{"visitor": node, "operator": loggedIn(t, node)} {
		for name, page := range map[string]struct{ path, public, rowData string }{
			"overview":  {"/", "900 of 1,000 rows", "owner = 'ann'"},
			"consumers": {"/consumers", "is being rebuilt", ""},
			"consumer":  {indexerPage, "2 rows in topic indexer-dead", "the price of ann's cup"},
			"backfills": {"/backfills", "about 40 s left", "owner = 'ann'"},
			"deletes":   {"/deletes", "most tables were gone", ""},
		} {
			b.visitPage(site + page.path)
			b.awaitText("main", page.public)
			if page.rowData != "" {
				b.expect(fmt.Sprintf("document.body.textContent.includes(%q) === %t", page.rowData, who == "operator"))
			}

			for _, width := range []int{390, 1200} {
				b.setWidth(width)
				b.expect("document.documentElement.scrollWidth <= innerWidth")
				b.saveScreenshot(fmt.Sprintf("%s-%s-%d", name, who, width))
			}
		}
	}

	b.visitPage(node + indexerPage)
	b.expect(`document.querySelectorAll("#read tbody tr").length === 200 && !document.body.textContent.includes("4711")`)
	b.visitPage(b.eval(`$("a[rel=next]").href`))
	b.awaitText("#read", "201 to 252")
}

func TestButtons_SendTheirCommandsFromPhoneInBrowser(t *testing.T) {
	r := busyConsumers()
	site := startServer(t, web.Config{Token: "s3cret"}, r, prometheus.NewRegistry())
	b := openTab(t)
	b.setWidth(390)

	var want []string
	for _, page := range []struct {
		path     string
		commands []string
	}{
		{"/deletes", []string{"deletes --approve aa-900", "deletes --decline bb", "deletes --approve cc-70"}},
		{indexerPage, []string{"consumer rebuild the-search-indexer-of-the-shop", "backfill pause --for the-search-indexer-of-the-shop"}},
		{"/backfills", []string{"backfill pause 2", "backfill resume 3", "backfill cancel 6"}},
	} {
		b.visitPage(site + page.path)
		for _, command := range page.commands {
			b.press(command, "Done.")
		}
		want = append(want, page.commands...)
	}

	b.click("#start summary", 1)
	b.fillIn("#start", map[string]string{"table": " public.orders ", "where": "id < 5", "group": "cache", "rate": "500"})
	b.awaitText("#start [role=status]", "Done.")
	want = append(want, "backfill start shop --table public.orders --where 'id < 5' --for cache --guarded --rate 500")

	got := slicesx.Map(r.commands, func(c api.Command) string { return strings.TrimPrefix(c.CommandLine(), "kafkasync ") })
	if !slices.Equal(got, want) {
		t.Errorf("got the commands %q, want %q", got, want)
	}
}

func TestDialog_ShowsWorkAndLateRefusalInBrowser(t *testing.T) {
	node, err := url.Parse(startServer(t, web.Config{Token: "s3cret"}, busyConsumers(), prometheus.NewRegistry()))
	if err != nil {
		t.Fatal(err)
	}

	held, release := context.WithCancel(t.Context())
	defer release()
	proxy := httptest.NewServer(&httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		if r.In.Method == http.MethodPost {
			<-held.Done()
		}
		r.SetURL(node)
	}})
	t.Cleanup(proxy.Close)

	b := openTab(t)
	b.open(proxy.URL + "/backfills")
	b.click("button[data-path]", 1)
	b.submit("#order [name=token]", "wrong")
	b.awaitText("#order-working", "Waiting for the answer")

	b.call("Input.dispatchKeyEvent", params{"type": "keyDown", "key": "Escape", "windowsVirtualKeyCode": 27}, nil)
	b.await(`!$("#order").open`)
	release()
	b.awaitText("#late-outcome", "Invalid token.")
}
