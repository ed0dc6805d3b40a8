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
		page := strings.NewReplacer(`\-`, "-", `\&`, "", `\fB`, "", `\fP`, "").Replace(string(text))
		cmd.NonInheritedFlags().VisitAll(func(f *pflag.Flag) {
			if !f.Hidden && !strings.Contains(page, "--"+f.Name) {
				t.Errorf("%s lacks --%s", name, f.Name)
			}
		})
		// The pages are generated through Markdown, which would swallow some characters. Only
		// cobra's own texts have headings.
		for _, text := range []string{cmd.Long, cmd.Example} {
			for word := range strings.FieldsSeq(text) {
				if word != "####" && !strings.Contains(page, strings.ReplaceAll(word, `\`, `\\`)) {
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

func TestDocs_ListEveryCommand(t *testing.T) {
	page, err := os.ReadFile("../../docs/reference/commands.md")
	if err != nil {
		t.Fatal(err)
	}
	var table strings.Builder
	table.WriteString("| command | |\n|---|---|\n")
	for _, cmd := range shown(main.NewRoot(io.Discard, io.Discard)) {
		name, below := strings.CutPrefix(cmd.CommandPath(), "kafkasync ")
		if below && !cmd.HasSubCommands() && cmd.Parent().Name() != "completion" {
			fmt.Fprintf(&table, "| `%s` | %s |\n", name, cmd.Short)
		}
	}
	if !strings.Contains(string(page), table.String()+"\n") {
		t.Errorf("docs/reference/commands.md needs this table:\n%s", &table)
	}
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
