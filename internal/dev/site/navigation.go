package main

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
)

const contentsPage = "docs/README.md"

// navigation returns the key "nav" of mkdocs.yml. Each section of the contents page becomes a
// group, and a page stands where the first link without an anchor leads to it.
func navigation(files map[string][]byte) (string, error) {
	var nav strings.Builder
	fmt.Fprintf(&nav, "nav:\n  - Home: %s\n  - Contents: %s\n", homePage, contentsPage)
	listed := map[string]bool{homePage: true, contentsPage: true}

	for _, section := range strings.Split(string(files[contentsPage]), "\n## ")[1:] {
		title, text, _ := strings.Cut(section, "\n")

		var entries strings.Builder
		mapLinks(text, func(link string) string {
			file, anchor := resolve(contentsPage, link)
			if isPage(file) && anchor == "" && !listed[file] {
				listed[file] = true
				fmt.Fprintf(&entries, "      - %q\n", file)
			}
			return link
		})

		if entries.Len() > 0 {
			fmt.Fprintf(&nav, "  - %q:\n%s", title, &entries)
		}
	}

	var missing []error
	for _, file := range slices.Sorted(maps.Keys(files)) {
		if isPage(file) && !listed[file] {
			missing = append(missing, fmt.Errorf("%s: no section of %s links to this page", file, contentsPage))
		}
	}
	return nav.String(), errors.Join(missing...)
}
