package mysql

import (
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/ddl"
)

// addRedefinitions adds the views and the function that a statement may have replaced to the batch.
// RENAME TABLE also renames views, and the statement does not say which of its names are views.
func (h *statementHandler) addRedefinitions(b *source.Batch, s *ddl.Statement) {
	add := func(a source.Alteration) {
		a.Commit = source.Commit{Pos: h.tx.positionText(), At: h.tx.committed}
		b.Altered = append(b.Altered, a)
	}

	switch {
	case s.View != "":
		add(source.Alteration{View: h.normalizeName(s.View)})
	case s.Function != "":
		add(source.Alteration{Function: h.normalizeName(s.Function)})
	case s.Verb == ddl.Rename:
		for _, name := range h.normalizeNames(s.Tables) {
			add(source.Alteration{View: name})
		}
	}
}
