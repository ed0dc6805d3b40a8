package demo

import (
	"fmt"
	"io/fs"
	"path"
	"strconv"
	"strings"
)

// usage is how much processor time has been used so far, in the ticks of the kernel.
type usage struct {
	cores int
	all   int64 // the time that has passed on all cores together
	busy  int64 // the part of it in which they were not idle
	own   int64 // the part of that which went to the demo and the programs that it has started
}

// usageOf reads the usage of the machine, and of the process self with its descendants, from /proc. It has no cores if that cannot be read.
func usageOf(proc fs.FS, self int) (u usage) {
	text, _ := fs.ReadFile(proc, "stat") // without it, the summary has a line less
	for line := range strings.Lines(string(text)) {
		// The name, then user, nice, system, idle, iowait, irq, softirq and steal.
		if f := strings.Fields(line); len(f) > 8 && strings.HasPrefix(f[0], "cpu") && f[0] != "cpu" {
			u.cores, u.all, u.busy = u.cores+1, u.all+sum(f[1:9]), u.busy+sum(f[1:4])+sum(f[6:9])
		}
	}
	files, _ := fs.Glob(proc, "[0-9]*/stat") // only a wrong pattern is an error
	children, used := map[string][]string{}, map[string]int64{}
	for _, file := range files {
		text, _ := fs.ReadFile(proc, file) // the process may have ended
		// After the name in brackets: the state, the parent, and from the twelfth on its own times and those of the children that have ended.
		if f := strings.Fields(string(text[strings.LastIndexByte(string(text), ')')+1:])); len(f) >= 15 {
			id := path.Dir(file)
			children[f[1]], used[id] = append(children[f[1]], id), sum(f[11:15])
		}
	}
	for next := []string{strconv.Itoa(self)}; len(next) > 0; next = append(next[1:], children[next[0]]...) {
		u.own += used[next[0]]
	}
	return u
}

func sum(numbers []string) (total int64) {
	for _, text := range numbers {
		n, _ := strconv.ParseInt(text, 10, 64) // the kernel writes numbers
		total += n
	}
	return total
}

// others returns the share of the machine that other programs have used since before, and its meaning; "" if that is not known.
func (u usage) others(before usage) (figure, meaning string) {
	if before.cores == 0 || u.all <= before.all {
		return "", ""
	}
	share := max(0, float64(u.busy-before.busy-(u.own-before.own))/float64(u.all-before.all))
	meaning = fmt.Sprintf("of the CPU time (cores: %d) went to other programs during the demo", u.cores)
	if share >= 0.25 {
		meaning += ", which slowed the demo down"
	}
	return fmt.Sprintf("%.0f%%", 100*share), meaning
}
