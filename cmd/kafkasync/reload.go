package main

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/api/client"
	"github.com/kafkasync/kafkasync/internal/control/reload"
)

const reloadPath = "/api/reload"

func newReloadCmd() *cobra.Command {
	var r nodeClientFlags

	cmd := &cobra.Command{
		Use:   "reload",
		Short: "Apply changes to the stores in the config file, without a restart",
		Long: `Makes each node read its config file again, and apply the stores: section and the files
that the stores refer to. If a node rejects the file, the command prints the reason and
fails, and that node keeps its previous config. Changes to other sections need a
restart; the command lists them.

The reload does not run the stores' queries. 'kafkasync check' tests them beforehand.

The command fails if a node's config file differs from the one given here. With
--address, only that node reloads, and the files are not compared.

Under systemd, a node reads a copy of the config file: run 'systemctl reload kafkasync'
first. In a cluster, also send SIGHUP to each 'kafkasync stores' process.`,
		Example: `  kafkasync check && kafkasync reload
  kafkasync reload --address 10.0.0.2:7480`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if r.address != "" {
				return r.sendRequestAndPrintResult(cmd, reloadPath, api.Reload{})
			}
			return r.reloadAllNodes(cmd)
		},
	}

	r.addFlags(cmd)
	return cmd
}

// reloadAllNodes sends a reload to every node in the config file, even if some of them fail.
func (f *nodeClientFlags) reloadAllNodes(cmd *cobra.Command) error {
	path, err := findConfigFile(cmd, f.file)
	if err != nil {
		return err
	}
	cfg, err := config.LoadPart(path, "cluster.nodes", "http.listen", "http.token", "http.tls.cert")
	if err != nil {
		return err
	}

	request := api.Reload{SHA256: reload.Checksum(path)}

	if len(cfg.Cluster.Nodes) < 2 {
		text, err := reloadNode(cmd.Context(), cfg.HTTP, request)
		if err != nil {
			return err
		}
		return f.writeReloadResults(cmd, []string{text}, true)
	}

	var texts []string
	var failed error
	for _, n := range cfg.Cluster.Nodes {
		if text, err := reloadNode(cmd.Context(), cfg.HTTP, request, n.HTTP); err != nil {
			failed = errors.Join(failed, fmt.Errorf("node %s: %w", n.ID, err))
		} else {
			texts = append(texts, "Node "+n.ID+": "+text)
		}
	}
	return errors.Join(f.writeReloadResults(cmd, texts, failed == nil), failed)
}

func reloadNode(ctx context.Context, cfg config.HTTP, request api.Reload, address ...string) (string, error) {
	node, err := client.New(cfg, address...)
	if err != nil {
		return "", err
	}
	result, err := node.Execute(ctx, reloadPath, request)
	return result.Text, err
}

func (f *nodeClientFlags) writeReloadResults(cmd *cobra.Command, texts []string, done bool) error {
	if f.asJSON {
		result := api.Result{Done: done, Text: strings.Join(texts, "\n"), Gaps: []api.Gap{}, Left: []string{}}
		return writeJSON(cmd.OutOrStdout(), result)
	}

	for _, text := range texts {
		if err := writeResult(cmd.OutOrStdout(), api.Result{Done: true, Text: text}); err != nil {
			return err
		}
	}
	return nil
}
