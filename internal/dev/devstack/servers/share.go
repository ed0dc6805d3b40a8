package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"sync"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
)

// installTestServers installs the servers that most tests need, in the order in which they need
// them.
func installTestServers(ctx context.Context, out io.Writer) error {
	return devstack.Install(ctx, out, devstack.ComponentPostgres, devstack.ComponentKafka, devstack.ComponentMySQL, devstack.ComponentMariaDB,
		devstack.ComponentRedis, devstack.ComponentOpenSearch)
}

// runWithSharedServers runs a command, such as go test, whose processes share the listed servers.
func runWithSharedServers(ctx context.Context, serverNames string, commandLine []string, out io.Writer) (err error) {
	if len(commandLine) == 0 {
		return errors.New("-share needs a command, as in: servers -share kafka,opensearch go test ./e2e")
	}
	var components []devstack.Component
	for name := range strings.SplitSeq(serverNames, ",") {
		components = append(components, devstack.Component(name))
	}
	share, err := devstack.StartSharedServers(ctx, components...)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, share.Close()) }()
	// Download the servers while the tests compile. A failure does not end the run: the first test
	// that needs the server retries the download.
	var installing sync.WaitGroup
	defer installing.Wait()
	installing.Go(func() {
		if err := installTestServers(ctx, os.Stderr); err != nil {
			fmt.Fprintln(os.Stderr, "servers:", err)
		}
	})
	cmd := exec.CommandContext(ctx, commandLine[0], commandLine[1:]...)
	cmd.Env = append(os.Environ(), devstack.ShareVariable+"="+share.URL())
	cmd.Stdout, cmd.Stderr = out, os.Stderr
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) }
	return cmd.Run()
}
