package registry

import "sync"

// PerStore holds the state that a part of the leader keeps for each store. The zero value is empty.
type PerStore[T any] struct{ byName sync.Map }

// Of returns a store's state, which starts as a zero T.
func (p *PerStore[T]) Of(name string) *T {
	state, found := p.byName.Load(name)
	if !found {
		state, _ = p.byName.LoadOrStore(name, new(T))
	}

	typed, _ := state.(*T)
	return typed
}

// Forget discards the state of all stores, as a follower must.
func (p *PerStore[T]) Forget() { p.byName.Clear() }

// ForgetFunc discards the state of the stores whose names match.
func (p *PerStore[T]) ForgetFunc(matches func(name string) bool) {
	for key := range p.byName.Range {
		if name, _ := key.(string); matches(name) {
			p.byName.Delete(key)
		}
	}
}
