package setup

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/netip"
	"regexp"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

const (
	raftPort = "7400"
	// nodeIDs holds an id for each node of the largest cluster that init writes.
	nodeIDs = "abcdefg"
)

var hostName = regexp.MustCompile(`^[A-Za-z0-9_][A-Za-z0-9_.-]*$`)

// chooseNodes adds the nodes of a cluster to the draft, if the user wants one.
func (i *Init) chooseNodes(ctx context.Context, d *configDraft) (err error) {
	if len(i.Nodes) == 0 && i.offersOptions && len(d.Brokers) > 0 {
		if err := i.askForNodes(ctx); err != nil {
			return err
		}
	}

	if len(i.Nodes) > 0 && len(d.Brokers) == 0 {
		return usageErrorf("--nodes cannot be used with the embedded broker, which serves a single node: name a Kafka cluster with --brokers")
	}
	d.Nodes, err = nodesAt(i.Nodes, i.Listen)
	return err
}

// askForNodes sets i.Nodes.
func (i *Init) askForNodes(ctx context.Context) error {
	const question = "Machines of a cluster, such as 10.0.0.1,10.0.0.2,10.0.0.3; by default, a single node"

	answer, err := i.askUntilValid(ctx, question, none, func(answer string) error {
		if answer == none {
			return nil
		}
		_, err := nodesAt(splitList(answer), i.Listen)
		return err
	})
	if answer != none {
		i.Nodes = splitList(answer)
	}
	return err
}

// nodesAt returns a node for each host. All serve the status page at the port of listen.
func nodesAt(hosts []string, listen string) (nodes []config.Node, _ error) {
	if len(hosts) == 0 {
		return nil, nil
	}
	if len(hosts) == 1 || len(hosts)%2 == 0 || len(hosts) > len(nodeIDs) {
		return nil, usageErrorf("a cluster needs 3, 5 or 7 machines, not %d: it works while a majority of them runs", len(hosts))
	}

	_, httpPort, err := net.SplitHostPort(cmp.Or(listen, DefaultListen))
	if err != nil {
		return nil, usageErrorf("--listen %q is invalid: expected HOST:PORT", listen)
	}

	for n, host := range hosts {
		ip, err := netip.ParseAddr(host)
		switch {
		case err != nil && !hostName.MatchString(host), ip.IsUnspecified():
			return nil, usageErrorf("%q cannot be a node's host: write the name or IP address at which the other nodes reach it, without a port", host)
		case slices.Contains(hosts[:n], host):
			return nil, usageErrorf("the host %s is listed twice: to try a cluster on one machine, use 127.0.0.11,127.0.0.12,127.0.0.13", host)
		}

		nodes = append(nodes, config.Node{
			ID:   nodeIDs[n : n+1],
			Raft: net.JoinHostPort(host, raftPort),
			HTTP: net.JoinHostPort(host, httpPort),
		})
	}
	return nodes, nil
}

// checkNewCluster checks the config of a cluster as that of a single node, because no node runs
// yet. It omits what it finds about this machine, which need not be one of the nodes.
func checkNewCluster(ctx context.Context, file string, cfg *config.Config) ([]Finding, error) {
	if err := cfg.CheckNodes(); err != nil {
		return nil, UsageError{err}
	}

	single := *cfg
	single.Cluster.Nodes = nil
	findings, err := checkUnlessInterrupted(ctx, file, &single)

	isAboutMachine := func(f Finding) bool { return f.ID == finding.DataDir || f.ID == finding.HTTPAddress }
	return slicesx.WithoutFunc(findings, isAboutMachine), err
}

// formatClusterCommands returns the commands that check the config file, and start each node.
func formatClusterCommands(file string, nodes []config.Node, hasStores bool) string {
	var text strings.Builder
	command := func(name string) string { return commandForFile(name, file) }

	copied := file
	start := func(id string) string { return command("run --node " + id) }
	startStores := command("stores")
	if file == InstalledFile {
		copied += " and " + environmentFile
		start = func(id string) string {
			return fmt.Sprintf("echo %s=%s >>%s && systemctl enable --now kafkasync", NodeVariable, id, environmentFile)
		}
		startStores = "systemctl enable --now kafkasync-stores"
	}

	fmt.Fprintf(&text, "  %s\n", command("check"))
	fmt.Fprintf(&text, "  # Give each machine a copy of %s, and any variable or file that the config file names. Then:\n", copied)
	for _, n := range nodes {
		host, _, _ := net.SplitHostPort(n.Raft) // the config parser has accepted it
		fmt.Fprintf(&text, "  %s   # on %s\n", start(n.ID), host)
	}

	if hasStores {
		fmt.Fprintf(&text, "  %s   # on one or more machines\n", startStores)
	}
	fmt.Fprintf(&text, "  %s   # the cluster forms once all nodes run\n", command("status"))
	return text.String()
}
