package setup

import (
	"fmt"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/sink/kafka"
)

// Result is the output of init.
type Result struct {
	Summary  string // what was written, or what an existing file needs
	Heading  string // of Problems
	Problems []Finding
	Next     string // the next steps
}

// buildResult builds the final output of 'kafkasync init': a summary of the files that it wrote,
// the errors and warnings among the findings, and the commands that the user should run next.
func (d *configDraft) buildResult(file string, findings []Finding) *Result {
	var text strings.Builder
	publishes := "publishes " + human.Pluralize(d.captured, "table")
	switch {
	case len(d.Rules) == 0:
		publishes = "captures the tables that the store reads"
	case d.captured == 0:
		publishes = "publishes no tables yet: the matching tables do not exist, are not visible to the database user, or were skipped"
	}

	fmt.Fprintf(&text, "wrote %s: the pipeline %s %s\n", file, d.Pipeline, publishes)
	text.WriteString(d.describePartitions(findings))
	if d.store != nil {
		tables := joinFirstFewNames(append([]string{d.store.Table}, d.dependencies...))
		fmt.Fprintf(&text, "the store %s will be updated whenever rows change in %s\n", d.store.Name, tables)
		if d.store.Settings != "" {
			fmt.Fprintf(&text, "wrote %s: the index mapping, which you can edit\n", d.store.Settings)
		}
		text.WriteString(d.store.whereToEdit(file))
	}
	if len(d.skippedTables) > 0 {
		fmt.Fprintf(&text, "skipped tables (the config file says why): %s\n", joinFirstFewNames(d.skippedTables))
	}

	problems := errorsAndWarnings(findings)
	result := &Result{
		Summary:  text.String(),
		Heading:  serverProblems,
		Problems: problems,
		Next:     "Next:\n",
	}

	if d.literalPassword != "" {
		result.Next += fmt.Sprintf("  read -rs %s && export %[1]s   # type the database password; it is not in the config file\n", quote.Shell(d.passwordEnvVar))
	}
	if d.store == nil {
		result.Next += formatNextCommands(file, d.Nodes, false)
	} else {
		result.Problems = replaceSQLWithSeeBelow(problems)
		result.Next += d.store.nextSteps(file, d.Nodes, problems, d.unmapped)
	}
	return result
}

// describePartitions says what the first start will create in Kafka. Afterwards, more partitions
// would move keys.
func (d *configDraft) describePartitions(findings []Finding) string {
	total := slicesx.Find(findings, func(f Finding) bool { return f.ID == finding.TopicPartitions && f.Subject == "" })
	if total == nil {
		return ""
	}
	if !slices.ContainsFunc(d.Rules, func(r draftRule) bool { return !r.Skip && hasWildcard(r.Match) }) {
		return total.What + "\n"
	}

	return fmt.Sprintf("%s\na wildcard's small tables get %d partitions, which allow a consumer %[2]d handler calls or processes at once; "+
		"for more, set kafka.topics.partitions before the first start\n", total.What, kafka.SmallPartitions)
}

const serverProblems = "Problems found on the servers:"

// errorsAndWarnings returns the errors, then the warnings.
func errorsAndWarnings(findings []Finding) (problems []Finding) {
	for _, severity := range []kafkasync.Severity{kafkasync.SeverityError, kafkasync.SeverityWarning} {
		for _, f := range findings {
			if f.Severity == severity {
				problems = append(problems, f)
			}
		}
	}
	return problems
}

// formatNextCommands returns the shell commands that check the config file and start the nodes.
func formatNextCommands(file string, nodes []config.Node, hasStores bool) string {
	switch {
	case len(nodes) > 1:
		return formatClusterCommands(file, nodes, hasStores)
	case file == InstalledFile: // the path that the systemd unit uses
		return "  kafkasync check -c " + file + "\n  systemctl enable --now kafkasync   # the service reads passwords from " +
			environmentFile + "\n"
	}
	return "  " + commandForFile("check", file) + "\n  " + commandForFile("run", file) + "\n"
}

// commandForFile returns the line of a kafkasync command that uses a config file.
func commandForFile(command, file string) string {
	if file == LocalFile {
		return "kafkasync " + command
	}
	return "kafkasync " + command + " " + quote.Flag("-c", file)
}
