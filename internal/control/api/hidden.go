package api

// Hidden replaces a text that a request without a token may not see. An empty text would mean
// something else, such as no error, or a backfill of all rows.
const Hidden = "[hidden without a token]"
