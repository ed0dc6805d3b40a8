package reload

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/api"
)

// outcome is the result of one reload.
type outcome struct {
	storesChanged   bool
	newTableQueries []string // see storesWithNewTableQuery
	needsRestart    []string // top-level keys
	err             error
}

// Reload reloads the config file, as SIGHUP does, and returns an error if the file is rejected. It
// requires Run to be running in another goroutine.
func (w *Watcher) Reload(ctx context.Context, request api.Reload) (api.Result, error) {
	if path := w.cfg.Path(); request.SHA256 != "" && request.SHA256 != Checksum(path) {
		return api.Result{}, api.Refuse(api.Conflict,
			"the node's config file "+path+" differs from the one given to this command", "",
			"under systemd, run 'systemctl reload kafkasync', which updates the node's copy of the file; "+
				"otherwise copy the file to the node, or pass the node's file with -c FILE")
	}

	reply := make(chan outcome, 1)
	select {
	case w.requests <- reply:
	case <-ctx.Done():
		return api.Result{}, fmt.Errorf("waiting for the previous reload: %w", context.Cause(ctx))
	}
	o := <-reply
	if o.err != nil {
		return api.Result{}, configRejectedError(o.err)
	}

	text := "The config file was accepted. The stores are unchanged."
	if o.storesChanged {
		text = "The config file was accepted. The stores have changed; 'kafkasync status' shows their progress."
	}
	if len(o.newTableQueries) > 0 {
		text += " The reindex of " + strings.Join(o.newTableQueries, ", ") +
			" resets the target table's columns that the new query no longer returns; 'kafkasync check' names them."
	}
	if o.storesChanged && w.clustered {
		text += " Also send SIGHUP to each 'kafkasync stores' process."
	}
	if len(o.needsRestart) > 0 {
		text += " The changes in " + strings.Join(o.needsRestart, ", ") + " take effect only after a restart."
	}
	return api.Result{Done: true, Text: text}, nil
}

func configRejectedError(err error) error {
	doing, fault := kafkasync.FaultOf(err)
	what := doing + fault.Summary()
	if problems, ok := errors.AsType[config.Problems](err); ok {
		p := problems[0]
		what = fmt.Sprintf("%s:%d:%d: %s", p.File, p.Line, p.Column, p.What)
		fault.Fix = p.Fix
	}
	return api.Refuse(api.Conflict, "the config file was rejected, and the previous config stays in effect: "+what, "", fault.Fix)
}

// Checksum returns the SHA-256 of a config file in hex; "" unless it is a readable, regular file.
func Checksum(path string) string {
	sum := sha256.New()
	if !hashFile(sum, path) {
		return ""
	}
	return hex.EncodeToString(sum.Sum(nil))
}
