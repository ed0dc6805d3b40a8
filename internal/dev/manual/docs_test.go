package manual

import (
	"bytes"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const repoRoot = "../../.."

var (
	markdownLink = regexp.MustCompile(`\]\(([^)\s]+)\)`)
	heading      = regexp.MustCompile(`(?m)^#+ (.+)$`)
	codeBlock    = regexp.MustCompile("(?s)```.*?```")
	notInAnchors = regexp.MustCompile(`[^\p{L}\p{N} _-]`)
)

func TestDocs_LinksResolve(t *testing.T) {
	t.Chdir(repoRoot)

	pages := map[string]string{}
	for _, path := range matching(repoPaths(t), "*.md") {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		pages[path] = codeBlock.ReplaceAllString(string(text), "")
	}

	links := 0
	for page, text := range pages {
		for _, link := range markdownLink.FindAllStringSubmatch(text, -1) {
			if strings.Contains(link[1], "://") {
				continue
			}
			links++
			path, anchor, _ := strings.Cut(link[1], "#")
			target := page
			if path != "" {
				target = filepath.Join(filepath.Dir(page), path)
			}

			if _, err := os.Stat(target); err != nil {
				t.Errorf("%s: %s: %v", page, link[1], err)
			} else if anchor != "" && !hasAnchor(pages[target], anchor) {
				t.Errorf("%s: got the link %s, want one to an existing heading", page, link[1])
			}
		}
	}

	if links < 50 {
		t.Errorf("got %d links, want those of the whole manual", links)
	}
}

// The examples' tests run these files, so the manual must show them unchanged.
func TestDocs_TestingPageQuotesExampleFilesUnchanged(t *testing.T) {
	t.Chdir(repoRoot)

	page, err := os.ReadFile("docs/guides/testing.md")
	if err != nil {
		t.Fatal(err)
	}

	linkThenCode := regexp.MustCompile("(?s)\\]\\(\\.\\./\\.\\./(examples/[^)]+)\\):\n\n```\\w+\n(.*?)```")
	listings := linkThenCode.FindAllStringSubmatch(string(page), -1)
	if len(listings) != 3 {
		t.Errorf("got %d listings, want a config file and two fixtures", len(listings))
	}

	for _, listing := range listings {
		path, got := listing[1], listing[2]
		if want, err := os.ReadFile(path); err != nil || got != string(want) {
			t.Errorf("docs/guides/testing.md: got the listing of %s\n%s\nwant\n%s(%v)", path, got, want, err)
		}
	}
}

// A file name without its directory must be unique, or be in a directory that its section has named
// before.
func TestDocs_FilesOnArchitecturePageExist(t *testing.T) {
	t.Chdir(repoRoot)

	paths := repoPaths(t)
	text, err := os.ReadFile("docs/architecture.md")
	if err != nil {
		t.Fatal(err)
	}

	name := regexp.MustCompile("`((?:internal|source|sink|raftstate|cmd|consumer|delayer|e2e)/[\\w/.*]+|" +
		"[\\w/*]+\\.(?:go|c|h))`")
	names := 0
	for section := range strings.SplitSeq(codeBlock.ReplaceAllString(string(text), ""), "\n## ") {
		named := map[string]bool{".": true}
		for _, match := range name.FindAllStringSubmatch(section, -1) {
			names++
			found := matching(paths, match[1])
			if len(found) > 1 && !strings.ContainsAny(match[1], "/*") {
				found = slices.DeleteFunc(found, func(path string) bool { return !named[filepath.Dir(path)] })
			}
			if len(found) == 0 {
				t.Errorf("section %q: got the name %s, want a file that exists there",
					strings.SplitN(section, "\n", 2)[0], match[1])
			}

			for _, path := range found {
				if filepath.Ext(path) != "" {
					path = filepath.Dir(path)
				}
				named[path] = true
			}
		}
	}

	if names < 50 {
		t.Errorf("got %d names, want those of the whole page", names)
	}
}

// "go test -run" passes if its pattern matches no test, so a renamed test would silently stop
// running.
func TestDocs_GoTestCommandsNameExistingTests(t *testing.T) {
	t.Chdir(repoRoot)

	documents, _ := filepath.Glob("docs/*/*.md")
	command := regexp.MustCompile(`(?m)go test .*-run '?([^\s'/` + "`" + `]+).*$`)
	checked := 0

	for _, document := range append(documents, "Makefile", "README.md", "CONTRIBUTING.md", "docs/architecture.md") {
		text, err := os.ReadFile(document)
		if err != nil {
			t.Fatal(err)
		}
		for _, match := range command.FindAllStringSubmatch(strings.ReplaceAll(string(text), "$$", "$"), -1) {
			dir := regexp.MustCompile(` \./[\w/]+`).FindString(match[0])
			if dir == "" { // a fuzz target in a variable
				continue
			}
			checked++
			if !slices.ContainsFunc(testNames(t, dir[1:]), regexp.MustCompile(match[1]).MatchString) {
				t.Errorf("%s: got the command %q, want one that runs a test", document, match[0])
			}
		}
	}

	if checked < 10 {
		t.Errorf("got %d commands, want those of all documents", checked)
	}
}

func testNames(t *testing.T, dir string) (names []string) {
	t.Helper()
	files, _ := filepath.Glob(filepath.Join(dir, "*_test.go"))
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, declaration := range strings.Split(string(text), "\nfunc Test")[1:] {
			name, _, _ := strings.Cut(declaration, "(")
			names = append(names, "Test"+name)
		}
	}
	return names
}

// matching returns the paths that end with a pattern.
func matching(paths []string, pattern string) (found []string) {
	for _, path := range paths {
		parts := strings.Split(path, "/")
		end := strings.Join(parts[max(0, len(parts)-1-strings.Count(pattern, "/")):], "/")
		if matches, _ := filepath.Match(pattern, end); matches { // a bad pattern matches nothing
			found = append(found, path)
		}
	}
	return found
}

func TestDocs_ListEveryMetric(t *testing.T) {
	t.Chdir(repoRoot)

	names := func(file, pattern string) []string {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		var found []string
		for _, line := range regexp.MustCompile(pattern).FindAllStringSubmatch(string(text), -1) {
			found = append(found, line[1])
		}
		slices.Sort(found)
		return found
	}

	// Tests of package web compare these files with what a node exports.
	const web, typeLine = "internal/control/web/", `(?m)^# TYPE (\w+)`
	want := slices.Concat(names(web+"testdata/metrics.txt", typeLine),
		names(web+"testdata/metrics_stores.txt", typeLine))
	// The stores of those tests have no tables.
	for _, name := range names(web+"stores.go", `table\.\w+\("(\w+)"`) {
		want = append(want, "kafkasync_"+name)
	}
	for _, name := range names("consumer/metrics/metrics.go", `describe\("(\w+)"`) {
		want = append(want, "kafkasync_consumer_"+name)
	}
	slices.Sort(want)

	if got := names("docs/reference/metrics.md", "(?m)^\\| `(kafkasync_\\w+)`"); !slices.Equal(got, want) {
		t.Errorf("got the documented metrics\n%q\nwant\n%q", got, want)
	}
}

// Error messages, alerts and the dashboard name pages by their path in the repository.
func TestDocs_PrintedLinksResolve(t *testing.T) {
	t.Chdir(repoRoot)

	address := regexp.MustCompile(`\b((?:docs|deploy)/[\w/-]+\.md)#?([\w-]*)`)
	links := 0
	for _, file := range repoPaths(t) {
		if !slices.Contains([]string{".go", ".json", ".sh", ".txt", ".yaml"}, filepath.Ext(file)) {
			continue
		}

		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		if !bytes.Contains(text, []byte("docs/")) { // the expression is slow under the race detector
			continue
		}

		for _, link := range address.FindAllStringSubmatch(string(text), -1) {
			links++
			page, err := os.ReadFile(link[1])
			if err != nil || link[2] != "" && !hasAnchor(codeBlock.ReplaceAllString(string(page), ""), link[2]) {
				t.Errorf("%s: got the link %s (%v), want one to an existing page and heading", file, link[0], err)
			}
		}
	}

	if links < 50 {
		t.Errorf("got %d links, want those of the program and the alerts", links)
	}
}

// repoPaths returns the repository's files and directories, without hidden and installed ones.
func repoPaths(t *testing.T) (paths []string) {
	t.Helper()
	err := filepath.WalkDir(".", func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.IsDir() && (entry.Name() == "node_modules" || len(path) > 1 && entry.Name()[0] == '.') {
			return filepath.SkipDir
		}
		paths = append(paths, path)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return paths
}

// hasAnchor reports whether GitHub derives this anchor from one of the page's headings.
func hasAnchor(page, anchor string) bool {
	for _, h := range heading.FindAllStringSubmatch(page, -1) {
		text := notInAnchors.ReplaceAllString(strings.ToLower(h[1]), "")
		if strings.ReplaceAll(text, " ", "-") == anchor {
			return true
		}
	}
	return false
}
