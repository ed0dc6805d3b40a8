package documents

// ExpireStatements ends the lifetime of the last used connection's statements, and returns them.
func (l *Loader[C]) ExpireStatements() (all []Statement) {
	if k, epoch := l.idle.Take(); k != nil {
		defer l.idle.Put(k, epoch)
		for q, p := range k.statements {
			k.statements[q] = prepared{Statement: p.Statement, query: p.query}
			all = append(all, p.Statement)
		}
	}
	return all
}
