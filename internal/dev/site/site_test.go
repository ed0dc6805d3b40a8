package main

import (
	"io/fs"
	"maps"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

const repoRoot = "../../.."

// smallRepo returns a repository whose only guide ends with a text.
func smallRepo(text string) fstest.MapFS {
	file := func(text string) *fstest.MapFile { return &fstest.MapFile{Data: []byte(text)} }
	return fstest.MapFS{
		"README.md":    file("# Home\n\n[The manual](docs/README.md)\n"),
		"CHANGELOG.md": file("# Changelog\n\n## v1.0\n"),
		"docs/README.md": file("# Manual\n\n## Guides\n\n[News](../CHANGELOG.md#v10) [Guide](../manual/guide.md)\n\n" +
			"## More\n\n[Guide](../manual/guide.md) [News](../CHANGELOG.md)\n"),
		"manual/guide.md": file("# Guide\n\n" + text + "\n"),
		"manual/other.md": file("# Other\n"),
		"manual/page.png": file("a picture"),
		"deploy/app.yaml": file("a: 1\n"),
	}
}

func TestCollect_SendsLinksToOtherFilesToGitHub(t *testing.T) {
	tests := []struct{ text, want string }{
		{"[a](../deploy/app.yaml#L1)", "[a](" + repositoryURL + "deploy/app.yaml#L1)"},
		{"[`a`](../deploy)", "[`a`](" + repositoryURL + "deploy)"},
		{"[a](../CHANGELOG.md#v10) [b](#guide)", "[a](../CHANGELOG.md#v10) [b](#guide)"},
		{"![a](page.png)", "![a](page.png)"},
		{"[a](https://example.com/a.yaml)", "[a](https://example.com/a.yaml)"},
		{"`IDs[int64](batch)`", "`IDs[int64](batch)`"},
		{"```go\n`\nIDs[int64](batch)\n```", "```go\n`\nIDs[int64](batch)\n```"},
	}

	for _, tt := range tests {
		files, err := collect(smallRepo(tt.text))

		if got, want := string(files["manual/guide.md"]), "# Guide\n\n"+tt.want+"\n"; err != nil || got != want {
			t.Errorf("got %q and %v, want %q", got, err, want)
		}
	}
}

func TestNavigation_FollowsContentsPage(t *testing.T) {
	files, err := collect(smallRepo(""))
	if err != nil {
		t.Fatal(err)
	}

	const want = `nav:
  - Home: README.md
  - Contents: docs/README.md
  - "Guides":
      - "manual/guide.md"
  - "More":
      - "CHANGELOG.md"
`
	if got, err := navigation(files); err != nil || got != want {
		t.Errorf("got\n%s(%v), want\n%s", got, err, want)
	}
}

func TestNavigation_HasEveryPageOfManual(t *testing.T) {
	files, err := collect(os.DirFS(repoRoot))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := navigation(files); err != nil {
		t.Error(err)
	}
}

func TestBuild_FailsOnMistake(t *testing.T) {
	tier.Set(t, tier.Delivery)

	tests := []struct{ name, text, want string }{
		{"no mistake", "[a](../CHANGELOG.md#v10) [b](#guide) [c](../deploy/app.yaml)", ""},
		{"missing page", "[a](gone.md)", "gone.md"},
		{"missing file", "[a](../deploy/gone.yaml)", "gone.yaml"},
		{"file outside the repository", "[a](../../README.md)", "../../README.md"},
		{"missing anchor in the page", "[a](#gone)", "#gone"},
		{"missing anchor outside docs", "[a](../CHANGELOG.md#gone)", "#gone"},
		{"page outside the navigation", "[a](other.md)", "manual/other.md"},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			var log strings.Builder
			err := build(t.Context(), smallRepo(tt.text), t.TempDir(), &log)

			if (err == nil) != (tt.want == "") {
				t.Fatalf("got %v, want an error: %t, after\n%s", err, tt.want != "", &log)
			}
			got := colors.ReplaceAllString(log.String(), "")
			if err != nil && !strings.Contains(got+err.Error(), tt.want) {
				t.Errorf("got %v after\n%s\nwant a mention of %s", err, got, tt.want)
			}
		})
	}
}

var (
	colors       = regexp.MustCompile(`\x1b\[[0-9;]*m`)
	codeBlock    = regexp.MustCompile("(?s)```.*?```")
	heading      = regexp.MustCompile(`(?m)^#+ (.+)$`)
	notInAnchors = regexp.MustCompile(`\]\([^)]*\)|[^\p{L}\p{N} _-]`)
	headingID    = regexp.MustCompile(`<h\d id="([^"]*)"`)
)

func TestBuild_MakesSearchableSiteWithGitHubAnchors(t *testing.T) {
	tier.Set(t, tier.Delivery)

	out := t.TempDir()
	if err := build(t.Context(), os.DirFS(repoRoot), out, t.Output()); err != nil {
		t.Fatal(err)
	}
	files, err := collect(os.DirFS(repoRoot))
	if err != nil {
		t.Fatal(err)
	}

	maps.DeleteFunc(files, func(name string, _ []byte) bool { return !isPage(name) })
	if len(files) < 30 {
		t.Fatalf("got %d pages, want those of the whole manual", len(files))
	}

	index := readFile(t, out, "search.json")
	for name, markdown := range files {
		address := strings.TrimSuffix(strings.TrimSuffix(name, ".md"), "README")
		html := readFile(t, out, path.Join(address, "index.html"))

		var got []string
		for _, id := range headingID.FindAllStringSubmatch(html, -1) {
			got = append(got, id[1])
		}
		if want := gitHubAnchors(string(markdown)); !slices.Equal(got, want) {
			t.Errorf("%s: got the anchors %q, want %q; no two headings may be equal", name, got, want)
		}

		diagrams := strings.Count(html, `<pre class="mermaid">`)
		if want := strings.Count(string(markdown), "```mermaid\n"); diagrams != want {
			t.Errorf("%s: got %d diagrams, want %d", name, diagrams, want)
		}
		if !strings.Contains(index, `"location":"`+address) {
			t.Errorf("%s: got a search index without this page, want it included", name)
		}
	}
}

// gitHubAnchors returns the anchors of a page's headings, if no two headings are equal.
func gitHubAnchors(page string) (anchors []string) {
	for _, match := range heading.FindAllStringSubmatch(codeBlock.ReplaceAllString(page, ""), -1) {
		words := notInAnchors.ReplaceAllString(strings.ToLower(match[1]), "")
		anchors = append(anchors, strings.ReplaceAll(words, " ", "-"))
	}
	return anchors
}

func readFile(t *testing.T, dir, name string) string {
	t.Helper()
	content, err := fs.ReadFile(os.DirFS(dir), name)
	if err != nil {
		t.Fatal(err)
	}
	return string(content)
}
