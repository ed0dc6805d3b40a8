// Package route turns row changes into messages, according to the table rules of the config file.
//
// It guarantees that a message depends only on the rule and the change, that
// every value without a Format is valid JSON, and that a key is never guessed: a key
// that is missing from the WAL or binlog is an error, and no change is skipped. It does
// no I/O of its own and allocates nothing per row.
//
// # From a change to its messages
//
// Take an update of a variant, whose rule also touches the variant's product.
//
//  1. Router.Append receives the change (append.go). The first rule that matches the table applies
//     (rule.go, match.go).
//  2. The table's first change reserves its topic (topic.go), and builds the layout of its messages
//     (plan.go). The caller's Buffer keeps that layout until the table changes (buffer.go).
//  3. The key and the payload are encoded into the Buffer (encode.go). A payload with a schema
//     goes through an Encoder (format.go).
//  4. The variant contains its product's key, so the touch (touch.go) adds a message for the
//     product (touch_append.go).
//  5. Without that key, the touch becomes a WHERE condition (touch_where.go). The conditions are
//     collected for a backfill (touch_query.go).
//
// # Reading order
//
// Read the files in the order above, after route.go. Stores need more: the tables that no rule
// names (store_tables.go, tenants.go), messages for the keys that a lookup has found
// (store_updates.go), and the encoding of documents (document.go, document_key.go). names.go has
// the rules of renamed and withheld tables.
package route
