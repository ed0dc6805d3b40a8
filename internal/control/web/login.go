package web

import (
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
	if h.cfg.Token == "" && h.cfg.ReadToken == "" {
		http.Error(w, "there is no token to log in with: set http.token in this node's config file", http.StatusNotFound)
		return
	}
	if !h.hasReadAccess(r) {
		w.Header().Set("WWW-Authenticate", `Basic realm="kafkasync: enter any user name, and http.token as the password"`)
		http.Error(w, "to log in, enter any user name, and the value of http.token as the password", http.StatusUnauthorized)
		return
	}

	// The address is relative, because a proxy may serve the pages under a prefix.
	back := "./"
	switch page := r.URL.Query().Get("page"); page {
	case "store", "tables", "events", "consumers", "consumer", "backfills", "deletes":
		back += page
	}
	if query, err := url.ParseQuery(r.URL.Query().Get("query")); err == nil && len(query) > 0 {
		back += "?" + query.Encode()
	}

	w.Header().Set("Location", back)
	w.WriteHeader(http.StatusSeeOther)
}
