package redial

import (
	"io"
	"slices"
	"sync"
)

// Idle holds the idle connections of a pool. The zero value is ready to use.
type Idle[C io.Closer] struct {
	Epoch

	mu    sync.Mutex
	conns []C
	epoch uint64 // of conns
}

// Take returns the most recently used connection of the current epoch, or else the zero value. The
// caller then opens a connection. Either way, it passes epoch to Put.
func (p *Idle[C]) Take() (conn C, epoch uint64) {
	var expired []C
	defer func() { closeAll(expired) }() // outside the lock

	p.mu.Lock()
	defer p.mu.Unlock()

	epoch = p.Current()
	if epoch != p.epoch {
		expired = p.conns
		p.conns = nil
		p.epoch = epoch
	}

	if n := len(p.conns); n > 0 {
		conn = p.conns[n-1]
		p.conns = slices.Delete(p.conns, n-1, n)
	}
	return conn, epoch
}

// Put returns a connection to the pool, or closes it if its epoch is over.
func (p *Idle[C]) Put(conn C, epoch uint64) {
	p.mu.Lock()
	keep := epoch == p.epoch
	if keep {
		p.conns = append(p.conns, conn)
	}
	p.mu.Unlock()
	if !keep {
		_ = conn.Close()
	}
}

// Clear closes the idle connections. Those in use are closed by Put.
func (p *Idle[C]) Clear() {
	p.mu.Lock()
	conns := p.conns
	p.End(p.epoch)
	p.conns = nil
	p.epoch = 0
	p.mu.Unlock()
	closeAll(conns)
}

func closeAll[C io.Closer](conns []C) {
	for _, conn := range conns {
		_ = conn.Close() // an idle connection has nothing to lose
	}
}
