package main_test

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	main "github.com/kafkasync/kafkasync/cmd/kafkasync"
)

// The distribution packages ship these pages.
func TestManual_CoversEveryCommandAndFlag(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "man1")
	if got := runCommand(t.Context(), "manual", dir); got != (result{}) {
		t.Fatalf("got %+v, want success and no output", got)
	}

	pages := map[string]string{}
	for _, cmd := range visibleCommands(main.NewRoot(io.Discard, io.Discard)) {
		name := strings.ReplaceAll(cmd.CommandPath(), " ", "-") + ".1"
		text, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil {
			t.Errorf("%s has no page: %v", cmd.CommandPath(), err)
			continue
		}

		pages[name] = string(text)
		page := strings.NewReplacer(`\-`, "-", `\&`, "").Replace(string(text))
		cmd.NonInheritedFlags().VisitAll(func(f *pflag.Flag) {
			if !f.Hidden && !strings.Contains(page, "--"+f.Name) {
				t.Errorf("%s lacks --%s", name, f.Name)
			}
		})

		for _, text := range []string{cmd.Long, cmd.Example} {
			for word := range strings.FieldsSeq(text) {
				if !strings.Contains(page, strings.ReplaceAll(word, `\`, `\\`)) {
					t.Errorf("%s lacks the word %q of the help text", name, word)
				}
			}
		}
	}

	written, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range written {
		if pages[file.Name()] == "" {
			t.Errorf("%s is the page of no command", file.Name())
		}
	}

	if len(pages) < 20 {
		t.Errorf("got %d pages, want one for each command", len(pages))
	}
}

// generatedMark separates the written part of the commands page from the generated one.
const generatedMark = "<!-- The rest is generated: " +
	"go test ./cmd/kafkasync -run TestDocs_CommandsPageIsCurrent -update -->\n"

func TestDocs_CommandsPageIsCurrent(t *testing.T) {
	const path = "../../docs/reference/commands.md"
	page, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}

	written, _, _ := strings.Cut(string(page), generatedMark)
	want := written + generatedMark + describeCommands()
	if *update {
		if err := os.WriteFile(path, []byte(want), 0o600); err != nil {
			t.Fatal(err)
		}
	} else if string(page) != want {
		t.Error("docs/reference/commands.md differs from the help texts; run this test with -update")
	}
}

// describeCommands returns a Markdown table of all commands, and a section for each.
func describeCommands() string {
	var table, sections strings.Builder
	root := main.NewRoot(io.Discard, io.Discard)
	common := commonFlags(root)
	fmt.Fprintf(&table, "\n## Common flags\n\nThe commands that talk to a node share these flags. "+
		"A command's section names those that it takes.\n\n```text\n%s```\n",
		common.FlagUsagesWrapped(pageWidth))
	table.WriteString("\n## All commands\n\n| command | purpose |\n|---|---|\n")

	for _, cmd := range visibleCommands(root) {
		if cmd.HasSubCommands() || cmd.Parent().Name() == "completion" {
			continue
		}

		name := strings.TrimPrefix(cmd.CommandPath(), "kafkasync ")
		fmt.Fprintf(&table, "| [`%s`](#%s) | %s |\n", name, strings.ReplaceAll(name, " ", "-"), cmd.Short)
		fmt.Fprintf(&sections, "\n## %s\n\n%s.\n\n```text\n%s\n```\n", name, cmd.Short, helpText(cmd, common))
	}
	return table.String() + sections.String()
}

// pageWidth is the column at which the descriptions of flags are wrapped.
const pageWidth = 110

// commonFlags returns the flags of reload, which has no others.
func commonFlags(root *cobra.Command) *pflag.FlagSet {
	reload, _, _ := root.Find([]string{"reload"})
	return reload.Flags()
}

// helpText returns the parts of a command's help. Of the common flags, it has only the names.
func helpText(cmd *cobra.Command, common *pflag.FlagSet) string {
	var shared []string
	own := pflag.NewFlagSet(cmd.Name(), pflag.ContinueOnError)
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if same := common.Lookup(f.Name); same != nil && same.Usage == f.Usage {
			shared = append(shared, "--"+f.Name)
		} else {
			own.AddFlag(f)
		}
	})

	parts := []string{cmd.UseLine()}
	if cmd.Long != "" {
		parts = append(parts, cmd.Long)
	}
	if flags := own.FlagUsagesWrapped(pageWidth); flags != "" {
		parts = append(parts, "Flags:\n"+strings.TrimRight(flags, "\n"))
	}
	if len(shared) > 0 {
		parts = append(parts, "Common flags: "+strings.Join(shared, ", "))
	}
	if cmd.Example != "" {
		parts = append(parts, "Examples:\n"+cmd.Example)
	}
	return strings.Join(parts, "\n\n")
}

// visibleCommands returns the command and all subcommands that the help lists.
func visibleCommands(cmd *cobra.Command) []*cobra.Command {
	all := []*cobra.Command{cmd}
	for _, below := range cmd.Commands() {
		if below.IsAvailableCommand() && below.Name() != "help" {
			all = slices.Concat(all, visibleCommands(below))
		}
	}
	return all
}
