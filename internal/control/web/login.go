package web

import (
	"html/template"
	"net/http"
	"net/url"
)

// loginLink returns the link to serveLogin that leads back to a page with its query.
func loginLink(page string, query url.Values) string {
	return "login?" + url.Values{"page": {page}, "query": {query.Encode()}}.Encode()
}

// serveLogin makes a browser ask for a token, and then sends it back to the page that it came from.
// The browser adds the token to its later requests, as the Basic authentication password. That
// authorizes only reading: see requireReadToken.
func (h *handlers) serveLogin(w http.ResponseWriter, r *http.Request) {
	// The address is relative, because a proxy may serve the pages under a prefix.
	query, _ := url.ParseQuery(r.URL.Query().Get("query")) // it keeps what is well-formed
	back := "./" + pathOfPage(r.URL.Query().Get("page"), query)

	switch {
	case h.cfg.Token == "" && h.cfg.ReadToken == "":
		h.refuseLogin(w, http.StatusNotFound, "There is no token to log in with: set http.token in this node's config file.", back)
	case !h.hasReadAccess(r):
		w.Header().Set("WWW-Authenticate", `Basic realm="kafkasync: enter any user name, and http.token as the password"`)
		h.refuseLogin(w, http.StatusUnauthorized, "To log in, enter any user name, and the value of http.token as the password.", back)
	default:
		w.Header().Set("Location", back)
		w.WriteHeader(http.StatusSeeOther)
	}
}

// pathOfPage returns the address of a page, relative to the overview. That is also the result for
// an unknown page.
func pathOfPage(page string, query url.Values) (path string) {
	switch page {
	case "store", "tables", "events", "consumers", "consumer", "backfills", "deletes":
		path = page
	}

	if len(query) > 0 {
		path += "?" + query.Encode()
	}
	return path
}

// loginPage is the data of the page that a browser shows if its reader cancels the login.
type loginPage struct {
	pageLayout
	Text, Back string
}

func (h *handlers) refuseLogin(w http.ResponseWriter, code int, text, back string) {
	layout := pageLayout{Title: "Not logged in · kafkasync", CSS: template.CSS(pageCSS)}
	h.writeHTML(w, code, "login", &loginPage{pageLayout: layout, Text: text, Back: back})
}
