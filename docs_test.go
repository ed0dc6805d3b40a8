package kafkasync_test

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var (
	markdownLink = regexp.MustCompile(`\]\(([^)\s]+)\)`)
	heading      = regexp.MustCompile(`(?m)^#+ (.+)$`)
	codeBlock    = regexp.MustCompile("(?s)```.*?```")
	notInAnchors = regexp.MustCompile(`[^\p{L}\p{N} _-]`)
)

func TestTheLinksOfTheManualLeadSomewhere(t *testing.T) {
	pages := map[string]string{}
	err := filepath.WalkDir(".", func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if name := entry.Name(); entry.IsDir() && (name == "node_modules" || len(name) > 1 && name[0] == '.') {
			return filepath.SkipDir
		}
		if filepath.Ext(path) != ".md" {
			return nil
		}
		text, err := os.ReadFile(path)
		pages[path] = codeBlock.ReplaceAllString(string(text), "")
		return err
	})
	if err != nil {
		t.Fatal(err)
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
				t.Errorf("%s: %s: the page has no such heading", page, link[1])
			}
		}
	}
	if links < 50 {
		t.Errorf("got %d links, want those of the whole manual", links)
	}
}

func TestTheManualExplainsEveryMetric(t *testing.T) {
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
	for file, page := range map[string]string{"metrics.txt": "docs/operations.md", "metrics_stores.txt": "docs/stores.md"} {
		want := names("internal/web/testdata/"+file, `(?m)^# TYPE (\w+)`)
		if got := names(page, "(?m)^\\| `(kafkasync_\\w+)`"); !slices.Equal(got, want) {
			t.Errorf("the table in %s has\n%q\nwant\n%q", page, got, want)
		}
	}
}

// The alerts and the dashboard are copied to other servers, so their links are whole addresses.
func TestTheLinksOfTheAlertsLeadSomewhere(t *testing.T) {
	address := regexp.MustCompile(`https://github\.com/kafkasync/kafkasync/blob/main/([\w./-]+)#?([\w-]*)`)
	for _, file := range []string{"deploy/prometheus/alerts.yaml", "deploy/grafana/kafkasync.json"} {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		links := address.FindAllStringSubmatch(string(text), -1)
		if len(links) == 0 {
			t.Errorf("%s has no link", file)
		}
		for _, link := range links {
			page, err := os.ReadFile(link[1])
			if err != nil || link[2] != "" && !hasAnchor(codeBlock.ReplaceAllString(string(page), ""), link[2]) {
				t.Errorf("%s: %s: there is no such page, or it has no such heading (%v)", file, link[0], err)
			}
		}
	}
}

// hasAnchor reports whether a page has this anchor: one that GitHub derives from a heading, or an explicit one, which
// keeps the links in released alerts working after a heading is renamed.
func hasAnchor(page, anchor string) bool {
	if strings.Contains(page, `<a id="`+anchor+`"></a>`) {
		return true
	}
	for _, h := range heading.FindAllStringSubmatch(page, -1) {
		text := notInAnchors.ReplaceAllString(strings.ToLower(h[1]), "")
		if strings.ReplaceAll(text, " ", "-") == anchor {
			return true
		}
	}
	return false
}
