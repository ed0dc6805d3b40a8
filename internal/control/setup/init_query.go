package setup

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/lib/human"
)

// draftQuery is the query of a new store. It is empty if a document is the whole row.
type draftQuery struct {
	Query     string
	QueryFile string // the absolute path that the config file refers to; "": it holds a copy

	queryAt   config.Place
	whyCopied string
}

// readQuery reads the file of --query, and decides whether configFile can refer to it.
func readQuery(path, configFile string) (q draftQuery, err error) {
	if q.Query, q.queryAt, err = config.ReadQueryFile(path); err != nil {
		return q, usageErrorf("the query file %s cannot be used: %w", path, err)
	}

	absolute, err := filepath.Abs(path)
	if err != nil {
		return q, fmt.Errorf("locating the query file: %w", err)
	}
	info, err := os.Stat(absolute)
	if err != nil {
		return q, fmt.Errorf("locating the query file: %w", err)
	}

	const readableByAll = 0o004
	switch {
	case !info.Mode().IsRegular() || absolute == "/dev/stdin" || strings.HasPrefix(absolute, "/dev/fd/"):
		q.whyCopied = "it cannot be read again"
	case isUnderEtc(configFile) && (!isUnderEtc(absolute) || info.Mode()&readableByAll == 0):
		// The systemd unit runs under a user of its own, and hides /home and /tmp.
		q.whyCopied = "the service may be unable to read it"
	default:
		q.QueryFile = absolute
	}
	return q, nil
}

// isUnderEtc reports whether a file belongs to the system's configuration.
func isUnderEtc(file string) bool {
	path, err := filepath.Abs(file)
	return err == nil && strings.HasPrefix(path, "/etc/")
}

// Block formats the query as the body of a YAML block scalar. Leading whitespace is trimmed,
// because YAML takes the block's indentation from its first line.
func (q *draftQuery) Block() string {
	const margin = "      "
	return margin + human.IndentAfterFirstLine(margin, escapeReferences(strings.TrimSpace(q.Query)))
}

// escapeReferences keeps the config parser from expanding a ${ in text.
func escapeReferences(text string) string { return strings.ReplaceAll(text, "${", "$${") }

// whereToEdit returns the line that tells the user how to change the query; "" without a query.
func (q *draftQuery) whereToEdit(configFile string) string {
	switch {
	case q.Query == "":
		return ""
	case q.QueryFile == "":
		return fmt.Sprintf("%s was copied, because %s: to change the query, edit %s\n", q.queryAt.File, q.whyCopied, configFile)
	}
	return fmt.Sprintf("the store reads its query from %s: after an edit, run 'kafkasync reload'\n", q.queryAt.File)
}
