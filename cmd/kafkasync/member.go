package main

import (
	"cmp"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/api/client"
	"github.com/kafkasync/kafkasync/internal/control/status/health"
	"github.com/kafkasync/kafkasync/internal/lib/human"
)

func newMemberCmd() *cobra.Command {
	return newParentCmd("member", "List, add or remove cluster nodes, or transfer leadership",
		"cluster.nodes in the config file lists the initial nodes. After the first start, only\nthese commands change the membership.",
		"  kafkasync member list\n"+
			"  kafkasync member add d 10.0.0.4:7400\n"+
			"  kafkasync member remove c\n"+
			"  kafkasync member transfer b", newMemberListCmd(), newMemberAddCmd(), newMemberRemoveCmd(), newMemberTransferCmd())
}

func newMemberListCmd() *cobra.Command {
	var r nodeClientFlags

	cmd := &cobra.Command{
		Use:   "list",
		Short: "List the nodes of the cluster",
		Long: `Lists the nodes of the cluster, and shows the leader, the lagging nodes and the
unreachable nodes. A learner replicates the Raft log but does not vote yet. A node with the
role "awaited" was added but has not joined yet.`,
		Example: `  kafkasync member list
  kafkasync member list --json | jq -r '.[] | select(.reachable | not) | .id'`,
		Args: cobra.NoArgs,
		RunE: r.withNodeClient(func(cmd *cobra.Command, _ []string, node *client.Client) error {
			answer, err := node.Status(cmd.Context())
			if err != nil {
				return err
			}
			if r.asJSON {
				return writeJSON(cmd.OutOrStdout(), api.EmptyIfNil(answer.Status.Cluster.Nodes))
			}
			return writeMembers(cmd.OutOrStdout(), answer.Status.Cluster)
		}),
	}

	r.addFlags(cmd)
	return cmd
}

func writeMembers(w io.Writer, c api.Cluster) error {
	rows := [][]string{{"NODE", "ROLE", "BEHIND", "HTTP", "RAFT"}}
	for _, n := range c.Nodes {
		rows = append(rows, []string{
			n.ID, n.Role, health.FormatRaftLag(n, c.Leader), cmp.Or(n.Address, "not known"), cmp.Or(n.Raft, "none"),
		})
	}

	var text strings.Builder
	appendTable(&text, rows)
	if c.Leader == "" {
		fmt.Fprintf(&text, "\n%s\n", clusterSummary(c))
	}

	for _, n := range c.Nodes {
		if n.Error != "" {
			fault := n.AsFault()
			lines := []string{human.IndentAfterFirstLine("  ", withLabel("error", fault.What))}
			lines = append(lines, riskAndFixLines(fault.Risk, fault.Fix)...)
			fmt.Fprintf(&text, "\nnode %s\n  %s\n", n.ID, strings.Join(lines, "\n  "))
		}
	}

	_, err := io.WriteString(w, text.String())
	return err
}

func newMemberAddCmd() *cobra.Command {
	return asDestructiveAdminCommand(&cobra.Command{
		Use:   "add NODE RAFT-ADDRESS",
		Short: "Add a node to the cluster",
		Long: `Adds a node to the cluster. The node joins when it starts with an empty data directory,
and votes once it has caught up. RAFT-ADDRESS is the host:port at which the other nodes
reach the new node. Also list the node under cluster.nodes in every config file, with
raft set to this address. A node that has lost its data directory uses cluster.nodes to
find its peers.`,
		Example: `  kafkasync member add d 10.0.0.4:7400
  kafkasync member add d 10.0.0.4:7400 --yes`,
		Args: requireArgs("NODE", "RAFT-ADDRESS"),
	}, nil, func(args []string, dry bool) (path string, request any) {
		return "/api/members", api.ChangeMembers{Add: args[0], Raft: args[1], DryRun: dry}
	})
}

func newMemberRemoveCmd() *cobra.Command {
	return asDestructiveAdminCommand(&cobra.Command{
		Use:   "remove NODE",
		Short: "Remove a node from the cluster",
		Long: `Removes a node from the cluster permanently. If the node is running, it exits. If it is
the leader, it transfers leadership first. You do not need this command to restart a
node, even with an empty data directory.

The command is rejected if the remaining reachable nodes would not be a majority.`,
		Example: `  kafkasync member remove c
  kafkasync member remove c --yes`,
		Args: requireArgs("NODE"),
	}, (*nodeClientFlags).completeNodeIDs, func(args []string, dry bool) (path string, request any) {
		return "/api/members", api.ChangeMembers{Remove: args[0], DryRun: dry}
	})
}

func newMemberTransferCmd() *cobra.Command {
	return asDestructiveAdminCommand(&cobra.Command{
		Use:   "transfer [NODE]",
		Short: "Transfer leadership to another node",
		Long: `Transfers leadership to the given node, or to the most up-to-date node. The pipelines
shut down gracefully and resume on the new leader; nothing is published twice.

A transfer is not needed before stopping a node: a leader that shuts down transfers
leadership automatically.`,
		Example: `  kafkasync member transfer
  kafkasync member transfer b --yes`,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) > 1 {
				return usageErrorf("%s accepts at most one NODE, but was given %s", cmd.Name(), strings.Join(args, " "))
			}
			return nil
		},
	}, (*nodeClientFlags).completeNodeIDs, func(args []string, dry bool) (path string, request any) {
		return "/api/transfer", api.Transfer{To: strings.Join(args, ""), DryRun: dry}
	})
}
