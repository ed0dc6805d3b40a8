package main

import (
	"context"
	"errors"
	"io"
	"os"
	"os/exec"
	"strings"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
)

// installTestServers installs the servers that most tests need, in the order in which they need
// them, and then the named components.
func installTestServers(ctx context.Context, names []string, out io.Writer) error {
	components := []devstack.Component{
		devstack.ComponentPostgres, devstack.ComponentKafka, devstack.ComponentMySQL,
		devstack.ComponentMariaDB, devstack.ComponentRedis, devstack.ComponentOpenSearch,
	}
	for _, name := range names {
		components = append(components, devstack.Component(name))
	}
	return devstack.Install(ctx, out, components...)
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

	cmd := exec.CommandContext(ctx, commandLine[0], commandLine[1:]...)
	cmd.Env = append(os.Environ(), devstack.ShareVariable+"="+share.URL())
	cmd.Stdout = out
	cmd.Stderr = os.Stderr
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) }
	return cmd.Run()
}
