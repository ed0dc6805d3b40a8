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
func (i *Idle[C]) Take() (conn C, epoch uint64) {
	var expired []C
	defer func() { closeAll(expired) }() // outside the lock

	i.mu.Lock()
	defer i.mu.Unlock()

	epoch = i.Current()
	if epoch != i.epoch {
		expired = i.conns
		i.conns = nil
		i.epoch = epoch
	}

	if n := len(i.conns); n > 0 {
		conn = i.conns[n-1]
		i.conns = slices.Delete(i.conns, n-1, n)
	}
	return conn, epoch
}

// Put returns a connection to the pool, or closes it if its epoch is over.
func (i *Idle[C]) Put(conn C, epoch uint64) {
	i.mu.Lock()
	keep := epoch == i.epoch
	if keep {
		i.conns = append(i.conns, conn)
	}
	i.mu.Unlock()
	if !keep {
		_ = conn.Close()
	}
}

// Clear closes the idle connections. Those in use are closed by Put.
func (i *Idle[C]) Clear() {
	i.mu.Lock()
	conns := i.conns
	i.End(i.epoch)
	i.conns = nil
	i.epoch = 0
	i.mu.Unlock()
	closeAll(conns)
}

func closeAll[C io.Closer](conns []C) {
	for _, conn := range conns {
		_ = conn.Close() // an idle connection has nothing to lose
	}
}
