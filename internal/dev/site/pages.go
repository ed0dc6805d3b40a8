package main

import (
	"errors"
	"fmt"
	"io/fs"
	"path"
	"regexp"
	"strings"
)

const (
	homePage = "README.md"

	// repositoryURL also serves directories: GitHub redirects them.
	repositoryURL = "https://github.com/kafkasync/kafkasync/blob/main/"
)

// codeOrLink matches code first, because a call such as IDs[int64](batch) looks like a link.
var codeOrLink = regexp.MustCompile("(?s)```.*?```|`[^`]*`|\\]\\([^)\\s]+\\)")

// collect returns the site's pages and pictures by their paths in the repository.
func collect(repo fs.FS) (map[string][]byte, error) {
	files := map[string][]byte{}
	var broken []error

	for queue := []string{homePage}; len(queue) > 0; queue = queue[1:] {
		name := queue[0]
		if _, seen := files[name]; seen {
			continue
		}

		content, err := fs.ReadFile(repo, name)
		if err != nil {
			return nil, fmt.Errorf("reading the manual: %w", err)
		}
		if !isPage(name) {
			files[name] = content
			continue
		}

		files[name] = []byte(mapLinks(string(content), func(link string) string {
			file, anchor := resolve(name, link)
			if _, err := fs.Stat(repo, file); err != nil {
				broken = append(broken, fmt.Errorf("%s: the link to %s is broken", name, link))
				return link
			}
			if !isPage(file) && !isPicture(file) {
				return repositoryURL + file + anchor
			}

			queue = append(queue, file)
			return link
		}))
	}
	return files, errors.Join(broken...)
}

// mapLinks replaces the destination of each link that stays within the repository.
func mapLinks(page string, replace func(link string) string) string {
	return codeOrLink.ReplaceAllStringFunc(page, func(match string) string {
		link, isLink := strings.CutPrefix(match, "](")
		if !isLink || strings.Contains(link, "://") {
			return match
		}
		return "](" + replace(strings.TrimSuffix(link, ")")) + ")"
	})
}

// resolve returns the file that a page's link leads to, and the link's anchor with its "#".
func resolve(page, link string) (file, anchor string) {
	relative, _, _ := strings.Cut(link, "#")
	anchor = link[len(relative):]

	if relative == "" {
		return page, anchor
	}
	return path.Join(path.Dir(page), relative), anchor
}

func isPage(file string) bool {
	return path.Ext(file) == ".md"
}

func isPicture(file string) bool {
	return path.Ext(file) == ".png" || path.Ext(file) == ".svg"
}
