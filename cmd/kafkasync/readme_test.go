package main_test

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// The tutorial's test runs these commands against servers. This one notices a renamed one at once.
func TestReadme_CommandsExist(t *testing.T) {
	read := func(name string) string {
		text, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}

	var lines []string
	for _, block := range regexp.MustCompile("(?s)```sh\n(.*?)\n```").FindAllStringSubmatch(read("../../README.md"), -1) {
		lines = append(lines, strings.Split(block[1], "\n")...)
	}
	if len(lines) < 5 {
		t.Fatalf("got %q, want the commands that install, run and test", lines)
	}

	for _, line := range lines {
		command, _, _ := strings.Cut(line, "#")
		words := strings.Fields(command)

		var exists bool
		switch words[0] {
		case "kafkasync":
			got := runCommand(t.Context(), append(words[1:], "--help")...)
			exists = got.exit == 0 && strings.Contains(got.stdout, "kafkasync "+words[1]+" [flags]")
		case "make":
			exists = strings.Contains(read("../../Makefile"), "\n"+words[1]+":")
		case "go":
			exists = strings.Contains(read(filepath.Join("../..", words[2], "main.go")), "func main()")
		}
		if !exists {
			t.Errorf("got %q in the README, want a command that exists", line)
		}
	}
}
