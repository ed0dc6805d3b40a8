package documents

// ExpireStatements ends the lifetime of the cached statements, and returns them.
func (l *Loader[C]) ExpireStatements() (all []Statement) {
	for _, k := range l.idle {
		for q, p := range k.statements {
			k.statements[q], all = prepared{Statement: p.Statement}, append(all, p.Statement)
		}
	}
	return all
}
