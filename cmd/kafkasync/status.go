package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"time"

	"github.com/spf13/cobra"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/api/client"
	"github.com/kafkasync/kafkasync/internal/control/setup"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// watchInterval is the time between two updates of --watch.
const watchInterval = time.Second

func newStatusCmd() *cobra.Command {
	var r nodeClientFlags
	var follow bool
	var tables string

	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show the health and lag of the cluster, its pipelines and its stores",
		Long: `Shows the cluster, each pipeline's state and lag, the stores, the pending delay messages,
and the gaps (changes that were never published). Positions appear only while a pipeline
is not streaming, and with --json. Any node can report on the whole cluster; the command
uses the first node in the config file that responds.

The output starts with "All is well", or with the problem and its fix.

Tables that have the same name in many schemas, such as those of tenants, are shown as one
pattern with a count. --json lists them all, unless you add --tables summary.

With --json --watch, each poll prints one line.`,
		Example: `  kafkasync status
  kafkasync status --watch
  kafkasync status --address 10.0.0.2:7480
  kafkasync status --json | jq '.pipelines[] | {name, state, lag_seconds}'`,
		Args: cobra.NoArgs,
		PreRunE: func(*cobra.Command, []string) error {
			if tables != "" && tables != "all" && tables != "summary" {
				return usageErrorf("--tables must be all or summary, but is %q", tables)
			}
			return nil
		},
		RunE: r.withNodeClient(func(cmd *cobra.Command, _ []string, node *client.Client) error {
			s := statusPrinter{out: cmd.OutOrStdout(), asJSON: r.asJSON, follow: follow}
			s.allTables = tables == "all" || tables == "" && r.asJSON

			if follow {
				return watchStatus(cmd.Context(), node, s)
			}
			answer, err := s.fetch(cmd.Context(), node)
			if err != nil {
				return err
			}
			return s.show(answer)
		}),
	}

	r.addFlags(cmd)
	cmd.Flags().BoolVarP(&follow, "watch", "w", false, "poll every second until interrupted")
	cmd.Flags().StringVar(&tables, "tables", "",
		"`WHICH` tables to show: all, or a summary; the default is summary, but all with --json")
	return cmd
}

// newNodeClient returns a client for the nodes in the config file, or for the node at address. With
// an address, the file is read only for its token and certificate, and only if it exists or was
// named with -c. The settings for read-only requests are always loaded. keys lists additional ones,
// such as "http.token" for an admin command.
//
// Without -c, the file may be /etc/kafkasync/kafkasync.yaml, which the user did not ask for. If
// that file does not list address, its credentials are not used: read-only requests are sent
// without them, and admin commands fail.
func newNodeClient(cmd *cobra.Command, file, address string, keys ...string) (*client.Client, error) {
	path, err := findConfigFile(cmd, file)
	if err != nil && address != "" {
		return client.New(config.HTTP{}, address)
	}
	if err != nil {
		return nil, err
	}

	unnamed := address != "" && path == installedFile && !cmd.Flags().Changed("config")
	if unnamed {
		use, err := isNodeInSystemConfig(path, address, len(keys) > 0)
		if err != nil {
			return nil, err
		}
		if !use {
			return client.New(config.HTTP{}, address)
		}
	}

	cfg, err := config.LoadPart(path, append(keys, "cluster.nodes", "http.listen", "http.read_token", "http.tls.cert")...)
	if err != nil && unnamed && len(keys) == 0 {
		return client.New(config.HTTP{}, address) // the node may not require a token
	}
	if errors.Is(err, fs.ErrPermission) && len(keys) == 0 && address == "" {
		return nil, fmt.Errorf("%w; or name the node, as in --address %s, which works without the file unless the node has "+
			"http.read_token or http.tls", err, setup.DefaultListen)
	}
	if err != nil {
		return nil, err
	}

	// A node shows row data only to a token. Reading works without one, so http.token may be
	// unavailable, and is not sent to an address that the config file does not list.
	if cfg.HTTP.ReadToken == "" && (address == "" || isConfiguredNodeAddress(cfg, address)) {
		if admin, err := config.LoadPart(path, "http.token"); err == nil {
			cfg.HTTP.ReadToken = admin.HTTP.Token
		}
	}

	if address != "" {
		return client.New(cfg.HTTP, address)
	}
	return newClusterClient(cfg)
}

// newClusterClient returns an HTTP client that fails over between the nodes in cfg.
func newClusterClient(cfg *config.Config) (*client.Client, error) {
	var addresses []string
	if len(cfg.Cluster.Nodes) > 1 {
		for _, n := range cfg.Cluster.Nodes {
			addresses = append(addresses, n.HTTP)
		}
	}
	return client.New(cfg.HTTP, addresses...)
}

// watchStatus polls and shows the status until ctx ends. If no node responds, it shows the error
// and keeps polling.
func watchStatus(ctx context.Context, node *client.Client, s statusPrinter) error {
	if !s.asJSON && isTerminal(s.out) {
		t := &terminal{out: unescapedWriter(s.out)}
		defer t.close()
		s.out = controlCharEscaper{t}
	}

	for ; ; wait.For(ctx, watchInterval) {
		answer, err := s.fetch(ctx, node)
		if ctx.Err() != nil {
			return nil // interrupted, which is how --watch normally ends
		}

		if err != nil {
			err = s.showError(err)
		} else {
			err = s.show(answer)
		}
		if err != nil {
			return err
		}
	}
}

// statusPrinter shows a status, once or repeatedly.
type statusPrinter struct {
	out            io.Writer
	asJSON, follow bool
	allTables      bool
}

func (s statusPrinter) fetch(ctx context.Context, node *client.Client) (client.StatusResponse, error) {
	if s.allTables {
		return node.Status(ctx)
	}
	return node.Summary(ctx)
}

func (s statusPrinter) show(a client.StatusResponse) error {
	var text bytes.Buffer
	var err error
	switch {
	case s.asJSON && s.follow:
		err = json.Compact(&text, a.Raw)
		text.WriteByte('\n')
	case s.asJSON:
		text.Write(append(bytes.TrimSpace(a.Raw), '\n'))
	default:
		text.WriteString(s.timestampHeader())
		err = writeStatus(&text, a.Status, s.allTables, time.Now())
	}
	if err != nil {
		return err
	}

	_, err = s.out.Write(text.Bytes())
	return err
}

func (s statusPrinter) showError(problem error) error {
	text := s.timestampHeader() + formatError(problem) + "\n"
	if s.asJSON {
		line, err := json.Marshal(map[string]string{"error": problem.Error()})
		if err != nil {
			return err
		}
		text = string(line) + "\n"
	}

	_, err := io.WriteString(s.out, text)
	return err
}

// timestampHeader returns the time to print above each update of --watch. It returns "" without
// --watch, and on a terminal, where each update replaces the previous one.
func (s statusPrinter) timestampHeader() string {
	if _, redrawn := unescapedWriter(s.out).(*terminal); redrawn || !s.follow {
		return ""
	}
	return time.Now().Format(time.TimeOnly) + "\n"
}
