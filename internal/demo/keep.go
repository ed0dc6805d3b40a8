package demo

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync/internal/devstack"
)

// pause is the time between two attempts to start a node.
const pause = time.Second

// keep keeps everything running until ctx ends, and starts each node again when it
// ends, as a service manager does.
func (d *demo) keep(ctx context.Context) error {
	if err := d.showCommands(ctx); err != nil {
		return interrupted(ctx, err)
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	news := make(chan string)
	var nodes sync.WaitGroup
	for _, n := range d.stack.nodes.All {
		nodes.Go(func() { d.stack.supervise(ctx, n, news) })
	}
	go func() {
		nodes.Wait()
		close(news)
	}()
	for text := range news {
		if d.say.line("%s", text); d.say.err != nil {
			stop()
		}
	}
	d.say.line("\nstopping the servers and nodes, and deleting their temporary files")
	return d.say.err
}

// showCommands prints commands that the user can try.
func (d *demo) showCommands(ctx context.Context) error {
	leader, _, err := d.stack.leading(ctx)
	if err != nil {
		return err
	}
	d.say.title("Everything keeps running until Ctrl-C. In other terminals:")
	d.say.line("  %s consume %s --brokers %s", d.cfg.Call, topic, d.stack.brokers())
	d.say.line("  %s", d.stack.db.about().shell)
	d.say.line("  %s%d", d.stack.target.about().read, onStock)
	d.say.line("  %s store verify %s -c %s", d.cfg.Call, storeName, d.stack.file)
	d.say.line("  %s status -c %s   %s", d.cfg.Call, d.stack.file, d.say.dim("# queries the first node that responds"))
	d.say.line("  kill -9 %d   %s", leader.PID(), d.say.dim("# node "+leader.Name()+", the leader; the demo restarts any node that exits"))
	for _, n := range d.stack.nodes.All {
		d.say.line("Status page of node %s: %s", n.Name(), page(n))
	}
	return d.say.err
}

// supervise starts a node again whenever it ends, until ctx ends.
func (s *stack) supervise(ctx context.Context, n *devstack.Program, news chan<- string) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-n.Ended():
		}
		ended := time.Now()
		news <- fmt.Sprintf("node %s, process %d, has exited and is being restarted", n.Name(), n.PID())
		if !s.restart(ctx, n, news) {
			return
		}
		text := fmt.Sprintf("node %s is back after %s, as process %d", n.Name(), span(time.Since(ended)), n.PID())
		// Add the leader if it is known. No node may answer, because the user may have stopped more of them.
		if answer, ok := s.ask(ctx); ok {
			if leader := s.node(answer.Cluster.Leader); leader != nil {
				text += fmt.Sprintf("; the leader is node %s, process %d", leader.Name(), leader.PID())
			}
		}
		news <- text
	}
}

// restart tries to start a node until it succeeds, because the user may for example
// use its port. It returns false if ctx ends first.
func (s *stack) restart(ctx context.Context, n *devstack.Program, news chan<- string) bool {
	for said := false; ; said = true {
		err := n.Start(ctx)
		if err == nil {
			return true
		}
		if ctx.Err() != nil {
			return false
		}
		if !said {
			news <- fmt.Sprintf("node %s failed to start; retrying every second. The end of its log:\n  %s", n.Name(), lastLines(n, 3))
		}
		select {
		case <-ctx.Done():
			return false
		case <-time.After(pause):
		}
	}
}

// lastLines returns the end of a node's log, indented.
func lastLines(n *devstack.Program, count int) string {
	lines := strings.Split(strings.TrimSpace(n.Log()), "\n")
	return strings.Join(lines[max(0, len(lines)-count):], "\n  ")
}
