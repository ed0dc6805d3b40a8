package demo

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// restartPause is the time between two attempts to start a node.
const restartPause = time.Second

// superviseNodesUntilCanceled keeps everything running until ctx ends, and restarts any node that
// exits, as a service manager does.
func (d *demo) superviseNodesUntilCanceled(ctx context.Context) error {
	if err := d.printCommandsToTry(ctx); err != nil {
		return replaceErrorIfInterrupted(ctx, err)
	}

	ctx, stop := context.WithCancel(ctx)
	defer stop()

	news := make(chan string)
	var nodes sync.WaitGroup
	for _, n := range d.stack.nodes.All {
		nodes.Go(func() { d.stack.restartNodeOnExit(ctx, n, news) })
	}
	go func() {
		nodes.Wait()
		close(news)
	}()

	for text := range news {
		d.screen.printLine("%s", text)
		if d.screen.err != nil {
			stop()
		}
	}

	d.screen.printLine("\nstopping the servers and nodes, and deleting their temporary files")
	return d.screen.err
}

func (d *demo) printCommandsToTry(ctx context.Context) error {
	leader, _, err := d.stack.awaitLeader(ctx)
	if err != nil {
		return err
	}

	d.screen.printTitle("Everything keeps running until Ctrl-C. In other terminals:")
	d.screen.printLine("  %s consume %s --brokers %s", d.cfg.Call, topic, d.stack.brokers())
	d.screen.printLine("  %s", d.stack.db.info().shell)
	d.screen.printLine("  %s%d", d.stack.target.info().read, inStockEvery)
	d.screen.printLine("  %s store verify %s -c %s", d.cfg.Call, storeName, d.stack.file)
	d.screen.printLine("  %s status -c %s   %s", d.cfg.Call, d.stack.file, d.screen.dim("# queries the first node that responds"))
	d.screen.printLine("  kill -9 %d   %s", leader.PID(),
		d.screen.dim("# node "+leader.Name()+", the leader; the demo restarts any node that exits"))

	for _, n := range d.stack.nodes.All {
		d.screen.printLine("Status page of node %s: %s", n.Name(), statusPageURL(n))
	}
	return d.screen.err
}

// restartNodeOnExit restarts a node whenever it exits, until ctx ends.
func (s *stack) restartNodeOnExit(ctx context.Context, n *devstack.Program, news chan<- string) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-n.Ended():
		}

		ended := time.Now()
		news <- fmt.Sprintf("node %s, process %d, has exited and is being restarted", n.Name(), n.PID())
		if !s.retryNodeStart(ctx, n, news) {
			return
		}

		text := fmt.Sprintf("node %s is back after %s, as process %d", n.Name(), formatDuration(time.Since(ended)), n.PID())
		// Name the leader, if it is known. There may be no leader if the user has stopped other
		// nodes too.
		if response, ok := s.status(ctx); ok {
			if leader := s.node(response.Cluster.Leader); leader != nil {
				text += fmt.Sprintf("; the leader is node %s, process %d", leader.Name(), leader.PID())
			}
		}
		news <- text
	}
}

// retryNodeStart tries to start a node until it succeeds, and returns false if ctx ends first. A
// start can fail because the node's port is in use, for example.
func (s *stack) retryNodeStart(ctx context.Context, n *devstack.Program, news chan<- string) bool {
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

		if !wait.For(ctx, restartPause) {
			return false
		}
	}
}

// lastLines returns the end of a node's log, indented.
func lastLines(n *devstack.Program, count int) string {
	lines := strings.Split(strings.TrimSpace(n.Log()), "\n")
	return strings.Join(lines[max(0, len(lines)-count):], "\n  ")
}
