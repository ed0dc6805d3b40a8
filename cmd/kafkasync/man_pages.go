package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// newManPagesCmd returns the command that generates the man pages. It is hidden, because only
// packagers need it.
func newManPagesCmd() *cobra.Command {
	return &cobra.Command{
		Use:   "manual DIRECTORY",
		Short: "Write the man pages of all commands to a directory",
		Long: `Writes a man page for each command to the directory. The pages are generated from the
--help texts.`,
		Example: `  kafkasync manual /usr/local/share/man/man1`,
		Args:    requireArgs("DIRECTORY"),
		Hidden:  true,
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := writeManPages(cmd.Root(), args[0]); err != nil {
				return fmt.Errorf("writing the manual pages: %w", err)
			}
			return nil
		},
	}
}

// writeManPages writes a man page for cmd and for each of its subcommands.
func writeManPages(cmd *cobra.Command, dir string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}

	for _, sub := range subcommandsInHelp(cmd) {
		if err := writeManPages(sub, dir); err != nil {
			return err
		}
	}

	return os.WriteFile(filepath.Join(dir, manPageName(cmd)+".1"), []byte(manPage(cmd)), 0o644)
}

func subcommandsInHelp(cmd *cobra.Command) []*cobra.Command {
	return slicesx.Filter(cmd.Commands(), (*cobra.Command).IsAvailableCommand)
}

func manPageName(cmd *cobra.Command) string { return strings.ReplaceAll(cmd.CommandPath(), " ", "-") }

// manPage returns a command's help in the macros of man(7). Package cobra/doc would link a
// Markdown parser and a second YAML library for this.
func manPage(cmd *cobra.Command) string {
	const width = 90
	cmd.InitDefaultHelpFlag()
	name := manPageName(cmd)

	var page strings.Builder
	fmt.Fprintf(&page, ".TH %s 1 \"\" \"kafkasync %s\" kafkasync\n", strings.ToUpper(name), readBuildInfo().Version)
	fmt.Fprintf(&page, ".SH NAME\n%s \\- %s\n", name, escapeRoff(cmd.Short))

	// The help texts are already laid out, so .nf keeps their lines.
	section := func(title, text string) {
		if text != "" {
			fmt.Fprintf(&page, ".SH %s\n.nf\n%s\n.fi\n", title, escapeRoff(strings.TrimRight(text, "\n")))
		}
	}
	section("SYNOPSIS", cmd.UseLine())
	section("DESCRIPTION", cmd.Long)
	section("OPTIONS", cmd.LocalFlags().FlagUsagesWrapped(width)+cmd.InheritedFlags().FlagUsagesWrapped(width))
	section("EXAMPLES", cmd.Example)

	related := subcommandsInHelp(cmd)
	if cmd.HasParent() {
		related = append(related, cmd.Parent())
	}
	page.WriteString(".SH SEE ALSO\n")
	for _, other := range related {
		fmt.Fprintf(&page, ".BR %s (1)\n", manPageName(other))
	}
	return page.String()
}

// escapeRoff makes text literal. \& keeps a line that begins with a dot or a quote from being read
// as a request.
func escapeRoff(text string) string {
	return `\&` + strings.NewReplacer(`\`, `\\`, "-", `\-`, "\n", "\n"+`\&`).Replace(text)
}
