package ddl

// parseViewOrFunction returns the view or the stored function that a statement defines, or "". It
// consumes no tokens.
//
// DROP does not count, because a query fails until the name is defined again. ALTER FUNCTION cannot
// change a function's result.
func parseViewOrFunction(ahead parser) (view, function string) {
	creates := ahead.accept("CREATE")
	if !creates && !ahead.accept("ALTER") {
		return "", ""
	}

	ahead.accept("OR", "REPLACE")
	if ahead.accept("ALGORITHM") && ahead.acceptPunct("=") {
		ahead.skipTokenOrParenGroup()
	}
	skipDefiner(&ahead)
	ahead.skipKeywords("SQL", "SECURITY", "DEFINER", "INVOKER", "AGGREGATE")

	isView := ahead.accept("VIEW")
	isFunction := !isView && creates && ahead.accept("FUNCTION")
	ahead.accept("IF", "NOT", "EXISTS")

	name, ok := ahead.parseTableName()
	switch {
	case ok && isView:
		return name, ""
	case ok && isFunction:
		return "", name
	}
	return "", ""
}
