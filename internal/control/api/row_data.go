package api

import "regexp"

// quotedResponse matches the response that an error quotes from an HTTP target, an embedding
// provider, a search engine's bulk item or a throttle query, any of which may echo row data. Store
// processes send their errors as text.
var quotedResponse = regexp.MustCompile(`(?s)((?:responds with|status) \d{3}[^:]*|unexpected body|` +
	`cannot write the document ".*?" to [^:]*|the throttle query fails): .*`)

// OmitQuotedResponse cuts an error's text before a server's response that may echo row data.
func OmitQuotedResponse(text string) string { return quotedResponse.ReplaceAllString(text, "$1") }
