package documents

import "context"

// SetMaxConns implements source.Pool.
func (l *Loader[C]) SetMaxConns(n int) {
	n = max(n, 2)
	l.slots = make(chan struct{}, n)
	l.bulkSlots = make(chan struct{}, n-1)
	l.slowSlots = make(chan struct{}, max(1, n-2))
	if l.replica != nil {
		l.replica.SetMaxConns(n)
	}
}

// QueryValue implements source.Pool.
func (l *Loader[C]) QueryValue(ctx context.Context, sql string) (string, error) {
	return Ask(ctx, l, func(ctx context.Context, c C) (string, error) { return c.QueryValue(ctx, sql) })
}
