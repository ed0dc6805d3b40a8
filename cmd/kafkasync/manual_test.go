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
	if got := command(t.Context(), "manual", dir); got != (result{}) {
		t.Fatalf("got %+v, want success without a word", got)
	}
	pages := map[string]string{}
	for _, cmd := range shown(main.NewRoot(io.Discard, io.Discard)) {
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
const generatedMark = "<!-- The rest is generated: go test ./cmd/kafkasync -run TestDocs_CommandsPageIsCurrent -update -->\n"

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
	table.WriteString("\n## All commands\n\n| command | purpose |\n|---|---|\n")

	for _, cmd := range shown(main.NewRoot(io.Discard, io.Discard)) {
		if cmd.HasSubCommands() || cmd.Parent().Name() == "completion" {
			continue
		}

		name := strings.TrimPrefix(cmd.CommandPath(), "kafkasync ")
		fmt.Fprintf(&table, "| [`%s`](#%s) | %s |\n", name, strings.ReplaceAll(name, " ", "-"), cmd.Short)
		fmt.Fprintf(&sections, "\n## %s\n\n%s.\n\n```text\n%s\n```\n", name, cmd.Short, helpText(cmd))
	}
	return table.String() + sections.String()
}

// helpText returns the parts of a command's help, with the flags wrapped to fit a page.
func helpText(cmd *cobra.Command) string {
	const width = 110
	parts := []string{cmd.UseLine()}
	if cmd.Long != "" {
		parts = append(parts, cmd.Long)
	}
	if flags := cmd.Flags().FlagUsagesWrapped(width); flags != "" {
		parts = append(parts, "Flags:\n"+strings.TrimRight(flags, "\n"))
	}
	if cmd.Example != "" {
		parts = append(parts, "Examples:\n"+cmd.Example)
	}
	return strings.Join(parts, "\n\n")
}

// shown returns the command and all subcommands that the help lists.
func shown(cmd *cobra.Command) []*cobra.Command {
	all := []*cobra.Command{cmd}
	for _, below := range cmd.Commands() {
		if below.IsAvailableCommand() && below.Name() != "help" {
			all = slices.Concat(all, shown(below))
		}
	}
	return all
}
