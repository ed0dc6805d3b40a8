//go:build race

package node_test

import (
	"runtime"
	"testing"
)

// The timers of a synctest bubble share one context of the race detector, which crashes if two
// threads run expired timers at once (golang/go#78156). It finds races on one thread too.
func TestMain(m *testing.M) {
	runtime.GOMAXPROCS(1)
	m.Run()
}
