// Program testplan decides which tests the Makefile runs, and how. Run it in the repository's root:
//
//	testplan group GROUP PATTERN...               prints the packages of a group of the gate
//	testplan packages BASE                        prints those whose gate tests a change affects
//	testplan [-base BASE] run AREAS COMMAND...    runs a go test command for each area
//	testplan [-base BASE] list AREAS              prints the tests that run would select
//
// The change is all that differs from the last commit that HEAD shares with BASE, including
// uncommitted files. With -base, the area "gate" has the affected gate tests of all other packages.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"syscall"
	"time"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()

	err := run(ctx, os.Args[1:], os.Stdout)
	if err != nil && !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintln(os.Stderr, "testplan:", err)
		os.Exit(1)
	}
}

var errUsage = errors.New("want group, packages, run or list, and their arguments: see go doc ./internal/dev/testplan")

func run(ctx context.Context, args []string, out io.Writer) error {
	flags := flag.NewFlagSet("testplan", flag.ContinueOnError)
	base := flags.String("base", "", "select only the tests that the change since this `commit` can affect")
	if err := flags.Parse(args); err != nil {
		return err
	}
	if flags.NArg() < 2 {
		return errUsage
	}
	command, subject, rest := flags.Arg(0), flags.Arg(1), flags.Args()[2:]

	r, err := readRepo(os.DirFS("."))
	if err != nil {
		return err
	}

	switch command {
	case "group":
		dirs, err := r.group(group(subject), rest)
		return errors.Join(err, printPackages(out, dirs))

	case "packages":
		files, err := changedFiles(ctx, subject)
		return errors.Join(err, printPackages(out, r.newChange(files).wholePackages()))

	case "list", "run":
		jobs, err := planAreas(ctx, r, *base, strings.Fields(subject))
		if err != nil {
			return err
		}
		if command == "list" {
			return list(out, jobs)
		}
		return runJobs(ctx, out, jobs, rest)
	}
	return errUsage
}

func planAreas(ctx context.Context, r *repo, base string, areas []string) ([]job, error) {
	if base == "" {
		return r.plan(areas, r.everything)
	}

	files, err := changedFiles(ctx, base)
	if err != nil {
		return nil, err
	}
	return r.plan(areas, r.newChange(files).selection)
}

// changedFiles lists a renamed file under both names.
func changedFiles(ctx context.Context, base string) (files []string, _ error) {
	for _, args := range [][]string{
		{"diff", "-z", "--name-only", "--no-renames", "--merge-base", base},
		{"ls-files", "-z", "--others", "--exclude-standard"},
	} {
		git := exec.CommandContext(ctx, "git", args...)
		git.Stderr = os.Stderr

		names, err := git.Output()
		if err != nil {
			return nil, fmt.Errorf("listing the changes since %s: %w", base, err)
		}
		files = append(files, strings.FieldsFunc(string(names), func(r rune) bool { return r == 0 })...)
	}
	return files, nil
}

func printPackages(out io.Writer, dirs []string) error {
	_, err := fmt.Fprintln(out, strings.Join(patternsOf(dirs, "."), " "))
	return err
}

func list(out io.Writer, jobs []job) error {
	var text strings.Builder
	for _, j := range jobs {
		for _, s := range j.tests {
			fmt.Fprintln(&text, j.area, s.dir, s.name)
		}
	}

	_, err := io.WriteString(out, text.String())
	return err
}

// runJobs continues after a job has failed.
func runJobs(ctx context.Context, out io.Writer, jobs []job, command []string) (failures error) {
	if len(command) == 0 {
		return errUsage
	}

	for _, j := range jobs {
		cmd := exec.CommandContext(ctx, command[0], append(command[1:len(command):len(command)], j.arguments()...)...)
		cmd.Dir = j.module
		cmd.Env = append(os.Environ(), j.tiers())
		cmd.Stdout = out
		cmd.Stderr = os.Stderr
		cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) } // so that it stops its servers

		_, _ = fmt.Fprintf(out, "area %s: %d tests\n", j.area, len(j.tests)) // only progress
		began := time.Now()
		if err := cmd.Run(); err != nil {
			failures = errors.Join(failures, fmt.Errorf("area %s: %w", j.area, err))
		}
		_, _ = fmt.Fprintf(out, "area %s: %s after %s\n", j.area, cmd.ProcessState, time.Since(began).Round(time.Second))
	}
	return failures
}
