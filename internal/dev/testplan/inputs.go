package main

import (
	"path"
	"strings"
)

// inputs is what a test depends on, beside the packages that its binary imports.
type inputs struct {
	dir    string
	code   map[string]bool // the files of the declarations that it uses
	paths  map[string]bool // their literals: files, directories and patterns
	builds bool
	// usesRoot means that it finds the root of the repository, so that its paths may begin there.
	usesRoot bool
}

func (t test) inputs() inputs {
	in := inputs{dir: t.dir, code: map[string]bool{}, paths: map[string]bool{}}
	seen := map[*declaration]bool{}

	var visit func(name string)
	visit = func(name string) {
		for _, d := range t.all[name] {
			if !seen[d] {
				seen[d] = true
				in.add(d)
				for used := range d.names {
					visit(used)
				}
			}
		}
	}

	visit(t.name)
	visit("TestMain")
	return in
}

func (in *inputs) add(d *declaration) {
	in.code[d.file] = true
	in.builds = in.builds || d.builds

	for _, literal := range d.paths {
		leadsUp := strings.HasPrefix(literal, "..") && strings.Trim(literal, "./") == ""
		isRoot := leadsUp && path.Join(in.dir, literal) == "."

		switch {
		case isRoot, literal == "GOMOD":
			in.usesRoot = true
		case !leadsUp:
			in.paths[literal] = true
		}
	}
}

// names reports whether the test is declared with the help of a file, or has a path to it.
func (in *inputs) names(file string) bool {
	for literal := range in.paths {
		matchesFromRoot := in.usesRoot && matchesFile(path.Clean(literal), file)
		if matchesFromRoot || matchesFile(path.Join(in.dir, literal), file) {
			return true
		}
	}
	return in.code[file]
}

// mayWalkTo reports whether the test may find a file by walking the repository, as one does that
// checks a rule in all code or in all pages.
func (in *inputs) mayWalkTo(file string) bool {
	kind := path.Ext(file)
	isOfInterest := kind == ".go" || in.paths[kind] || in.paths["*"+kind]
	return in.usesRoot && isOfInterest
}

// matchesFile reports whether a file is a path, is below it, or matches it as a pattern.
func matchesFile(pattern, file string) bool {
	matches, _ := path.Match(pattern, file) // most literals are no pattern
	return matches || isIn(file, pattern)
}
