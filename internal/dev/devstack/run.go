package devstack

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
)

func runAsRoot(ctx context.Context, commandLine ...string) error {
	if os.Geteuid() != 0 {
		if !isOnPath("sudo") {
			return fmt.Errorf("not root, and no sudo: run as root: %s", strings.Join(commandLine, " "))
		}
		commandLine = append([]string{"sudo", "-n"}, commandLine...)
	}

	return runProgram(ctx, "", commandLine...)
}

// runProgram runs a program to completion. If it fails, the error includes the tail of its output.
func runProgram(ctx context.Context, dir string, commandLine ...string) error {
	cmd := exec.CommandContext(ctx, commandLine[0], commandLine[1:]...)
	cmd.Dir = dir
	return runCommand(cmd)
}

func runCommand(cmd *exec.Cmd) error {
	out, err := cmd.CombinedOutput()
	if err != nil {
		return fmt.Errorf("running %s: %w\n%s", strings.Join(cmd.Args, " "), err, lastLines(string(out), 20))
	}
	return nil
}

func isOnPath(program string) bool {
	_, err := exec.LookPath(program)
	return err == nil
}

func lastLines(text string, n int) string {
	lines := strings.Split(strings.TrimRight(text, "\n"), "\n")
	return strings.Join(lines[max(0, len(lines)-n):], "\n")
}
