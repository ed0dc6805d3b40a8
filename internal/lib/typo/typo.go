// Package typo finds the known name that is nearest to a mistyped one. It produces the "did you
// mean" hints for the config file and the commands.
package typo

// DidYouMean returns a "did you mean" hint with the name that is closest to the mistyped word. If
// no name is similar enough, it returns the fallback text in the last argument.
func DidYouMean(written string, names []string, otherwise string) string {
	if near := Nearest(written, names); near != "" {
		return "did you mean " + near + "?"
	}
	return otherwise
}

// Nearest returns the name that is closest to the mistyped word, or "" if no name is close enough
// to be a typo.
func Nearest(written string, names []string) string {
	return NearestWithin(min(len(written)/2, 2), written, names)
}

// NearestWithin returns the name with the smallest edit distance to the mistyped word. It returns
// "" if every distance exceeds maxEdits.
func NearestWithin(maxEdits int, written string, names []string) string {
	found := ""
	for _, name := range names {
		if max(len(name)-len(written), len(written)-len(name)) > maxEdits {
			continue // also avoids the quadratic cost of editDistance on long inputs
		}
		if d := editDistance(written, name); d <= maxEdits {
			found = name
			maxEdits = d - 1
		}
	}
	return found
}

// editDistance returns the edit distance from a to b: the number of byte insertions, deletions,
// substitutions and adjacent transpositions.
func editDistance(a, b string) int {
	previous := make([]int, len(b)+1)
	current := make([]int, len(b)+1)
	next := make([]int, len(b)+1)
	for j := range current {
		current[j] = j
	}

	for i := range len(a) {
		next[0] = i + 1
		for j := range len(b) {
			cost := 1
			if a[i] == b[j] {
				cost = 0
			}

			next[j+1] = min(next[j]+1, current[j+1]+1, current[j]+cost)
			if i > 0 && j > 0 && a[i] == b[j-1] && a[i-1] == b[j] {
				next[j+1] = min(next[j+1], previous[j-1]+1)
			}
		}
		previous, current, next = current, next, previous
	}
	return current[len(b)]
}
