package demo

import (
	"fmt"
	"io/fs"
	"path"
	"strconv"
	"strings"
)

// cpuUsage is the CPU time used so far, in kernel ticks.
type cpuUsage struct {
	cores int
	all   int64 // elapsed on all cores together
	busy  int64 // the part of all that was not idle
	own   int64 // the part of busy used by the demo and its child processes
}

// readCPUUsage reads the CPU usage from /proc, both for the whole machine and for the process with
// the PID `self` and its descendants. u.cores is 0 if /proc cannot be read.
func readCPUUsage(proc fs.FS, self int) (u cpuUsage) {
	text, _ := fs.ReadFile(proc, "stat") // on error, the demo's summary omits the CPU usage
	for line := range strings.Lines(string(text)) {
		// The fields are the core's name, user, nice, system, idle, iowait, irq, softirq and steal.
		if f := strings.Fields(line); len(f) > 8 && strings.HasPrefix(f[0], "cpu") && f[0] != "cpu" {
			u.cores++
			u.all += parseAndSum(f[1:9])
			u.busy += parseAndSum(f[1:4]) + parseAndSum(f[6:9])
		}
	}

	files, _ := fs.Glob(proc, "[0-9]*/stat") // fails only for a malformed pattern
	children := map[string][]string{}
	used := map[string]int64{}
	for _, file := range files {
		text, _ := fs.ReadFile(proc, file) // the process may have exited
		// After the name in parentheses come the state and the parent PID. Fields 12 to 15 are the
		// CPU times of the process and of its exited children.
		if f := strings.Fields(string(text[strings.LastIndexByte(string(text), ')')+1:])); len(f) >= 15 {
			id := path.Dir(file)
			children[f[1]] = append(children[f[1]], id)
			used[id] = parseAndSum(f[11:15])
		}
	}

	for next := []string{strconv.Itoa(self)}; len(next) > 0; next = append(next[1:], children[next[0]]...) {
		u.own += used[next[0]]
	}
	return u
}

func parseAndSum(numbers []string) (total int64) {
	for _, text := range numbers {
		n, _ := strconv.ParseInt(text, 10, 64) // the kernel writes numbers
		total += n
	}
	return total
}

// describeBackgroundLoad returns the share of the CPU that other programs have used since the
// sample `before`, and a text that explains the figure. Both are "" if the share is unknown.
func (u cpuUsage) describeBackgroundLoad(before cpuUsage) (figure, meaning string) {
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
