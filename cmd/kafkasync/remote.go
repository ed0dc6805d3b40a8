package main

import (
	"cmp"
	"io"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/api/client"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// nodeClientFlags holds the flags that select the node for a command.
type nodeClientFlags struct {
	file, address string
	asJSON        bool
}

func (f *nodeClientFlags) addFlags(cmd *cobra.Command) {
	addConfigFlagWithDefaultPaths(cmd, &f.file)
	cmd.Flags().StringVar(&f.address, "address", "", "connect to the node at `HOST:PORT`; API tokens are still read from the config file")
	cmd.Flags().BoolVar(&f.asJSON, "json", false, "print JSON")
}

// newClient returns an HTTP client for the node that the flags select. keys lists additional
// settings to load from the config file. For example, admin commands pass "http.token".
func (f *nodeClientFlags) newClient(cmd *cobra.Command, keys ...string) (*client.Client, error) {
	return newNodeClient(cmd, f.file, f.address, keys...)
}

// withNodeClient returns a cobra RunE function that creates a node client and passes it to run.
func (f *nodeClientFlags) withNodeClient(
	run func(*cobra.Command, []string, *client.Client) error, keys ...string,
) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		node, err := f.newClient(cmd, keys...)
		if err != nil {
			return err
		}
		return run(cmd, args, node)
	}
}

// completePipelineNames completes the first argument with the pipeline names in the config file.
func (f *nodeClientFlags) completePipelineNames(
	cmd *cobra.Command, args []string, _ string,
) ([]cobra.Completion, cobra.ShellCompDirective) {
	var names []string
	if cfg, err := loadPartialConfig(cmd, f.file, "pipelines.name"); err == nil && len(args) == 0 {
		for _, p := range cfg.Pipelines {
			names = append(names, p.Name)
		}
	}
	return names, cobra.ShellCompDirectiveNoFileComp
}

// completeNodeIDs completes the first argument with the node IDs in the config file.
func (f *nodeClientFlags) completeNodeIDs(cmd *cobra.Command, args []string, _ string) ([]cobra.Completion, cobra.ShellCompDirective) {
	var ids []string
	if cfg, err := loadPartialConfig(cmd, f.file, "cluster.nodes"); err == nil && len(args) == 0 {
		for _, n := range cfg.Cluster.Nodes {
			ids = append(ids, n.ID)
		}
	}
	return ids, cobra.ShellCompDirectiveNoFileComp
}

// completion is a shell completion function, such as (*nodeClientFlags).completePipelineNames.
type completion = func(r *nodeClientFlags, cmd *cobra.Command, args []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective)

// asAdminAPICommand sets up cmd to send one request to the admin API and print the response.
// buildRequest creates the request from the command's arguments. completeArgs, if not nil, provides
// shell completion for the arguments.
func asAdminAPICommand(
	cmd *cobra.Command, completeArgs completion, buildRequest func(args []string) (path string, request any),
) *cobra.Command {
	var r nodeClientFlags
	r.addFlags(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		path, request := buildRequest(args)
		return r.sendRequestAndPrintResult(cmd, path, request)
	}

	cmd.ValidArgsFunction = cobra.NoFileCompletions
	if completeArgs != nil {
		cmd.ValidArgsFunction = func(cmd *cobra.Command, args []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
			return completeArgs(&r, cmd, args, begun)
		}
	}
	return cmd
}

// asDestructiveAdminCommand is asAdminAPICommand for destructive commands: without --yes, the
// request is a dry run.
func asDestructiveAdminCommand(
	cmd *cobra.Command, complete completion, build func(args []string, dry bool) (path string, request any),
) *cobra.Command {
	var yes bool
	cmd.Flags().BoolVar(&yes, "yes", false, yesFlagUsage)
	return asAdminAPICommand(cmd, complete, func(args []string) (string, any) { return build(args, !yes) })
}

// sendRequestAndPrintResult sends a request to the node and prints the result. After a dry run it
// returns an error, because the request has not been carried out.
func (f *nodeClientFlags) sendRequestAndPrintResult(cmd *cobra.Command, path string, request any) error {
	node, err := f.newClient(cmd, "http.token")
	if err != nil {
		return err
	}
	result, err := node.Execute(cmd.Context(), path, request)
	if err != nil {
		return err
	}

	if f.asJSON {
		err = writeJSON(cmd.OutOrStdout(), result)
	} else {
		err = writeResult(cmd.OutOrStdout(), result)
	}

	if err == nil && !result.Done {
		err = errReported
	}
	return err
}

// pipelineAPIPath returns the path for an admin command about a pipeline.
func pipelineAPIPath(name, action string) string {
	return "/api/pipelines/" + url.PathEscape(name) + "/" + action
}

// writeResult prints the result of an admin command as text.
func writeResult(w io.Writer, r api.Result) error {
	var text strings.Builder
	text.WriteString(wrapText(r.Text, 80) + "\n")
	appendTableIfNotEmpty(&text, gapTableRows(r.Gaps))

	if len(r.Left) > 0 {
		text.WriteString("\nRun these statements as a user with the required privileges (on the source database, " +
			"unless a comment says otherwise):\n")
		for _, statement := range r.Left {
			text.WriteString("  " + statement + "\n")
		}
	}
	for _, remains := range r.Remains {
		text.WriteString("\n" + wrapText(remains.What, 80) + "\n")
		for _, statement := range remains.Statements {
			text.WriteString("  " + statement + "\n")
		}
	}
	if !r.Done {
		text.WriteString("\nNothing was changed. Repeat the command with --yes to apply it.\n")
	}

	_, err := io.WriteString(w, text.String())
	return err
}

// unbreakable matches a fix, a command up to the end of its sentence, or else a word. A line break
// would turn a command into two others, and the rest of an SQL comment into a statement.
var unbreakable = regexp.MustCompile(`(?s)to fix: .*|kafkasync (?:\S+ ){1,3}--\w.*?(?:\.\s|$)|\S+`)

// splitIntoWords splits text at the places where a line may end.
func splitIntoWords(text string) (words []string) {
	for _, at := range unbreakable.FindAllStringIndex(quote.Mask(text), -1) {
		words = append(words, strings.TrimSpace(text[at[0]:at[1]]))
	}
	return words
}

// wrapText breaks text into lines of at most width characters, unless a word or a command is longer.
func wrapText(text string, width int) string {
	var out strings.Builder
	column := 0
	for i, word := range splitIntoWords(text) {
		length := len([]rune(word))
		switch {
		case i == 0:
		case column+1+length > width:
			out.WriteByte('\n')
			column = 0
		default:
			out.WriteByte(' ')
			column++
		}

		out.WriteString(word)
		column += length
	}
	return out.String()
}

// requireArgs returns a validator that requires one non-empty argument for each name. The names
// appear in its error message.
func requireArgs(names ...string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) != len(names) || slices.Contains(args, "") {
			given := cmp.Or(strings.Join(args, " "), "no arguments")
			return usageErrorf("%s needs %s, but was given %s", cmd.Name(), strings.Join(names, " and "), given)
		}
		return nil
	}
}

// newParentCmd returns a command that only has subcommands.
func newParentCmd(use, short, long, example string, members ...*cobra.Command) *cobra.Command {
	cmd := &cobra.Command{
		Use:     use,
		Short:   short,
		Long:    long,
		Example: example,
		RunE: func(cmd *cobra.Command, args []string) error {
			names := strings.Join(slicesx.Map(members, (*cobra.Command).Name), ", ")
			if len(args) > 0 {
				return usageErrorf("unknown command %q for %q: the subcommands are %s", args[0], cmd.CommandPath(), names)
			}
			return usageErrorf("missing subcommand: the subcommands of %s are %s", cmd.CommandPath(), names)
		},
	}
	cmd.AddCommand(members...)
	return cmd
}

const yesFlagUsage = "apply the change; without this flag, the command is a dry run"
