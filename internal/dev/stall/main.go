// Program stall runs a command, and freezes its processes at seeded moments, as an overloaded or
// migrating machine would: `make stall`.
//
//	stall [-seed N] COMMAND [ARGUMENT...]
//
// The seed repeats the moments. Which processes exist at each of them depends on the machine.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"os/signal"
	"syscall"
	"time"

	"github.com/prometheus/procfs"

	"github.com/kafkasync/kafkasync/internal/dev/proctree"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()

	if err := run(ctx, os.Args[1:], os.Stderr); err != nil {
		fmt.Fprintln(os.Stderr, "stall:", err)
		os.Exit(1)
	}
}

// schedule says when processes are frozen, and for how long.
type schedule struct {
	seed   uint64
	freeze time.Duration
	pause  time.Duration // the average time between two freezes
}

func run(ctx context.Context, args []string, log io.Writer) error {
	var s schedule
	flags := flag.NewFlagSet("stall", flag.ContinueOnError)
	flags.Uint64Var(&s.seed, "seed", rand.Uint64N(1_000_000), "repeat the moments of an earlier run")
	flags.DurationVar(&s.freeze, "freeze", 2*time.Second, "the length of a freeze")
	flags.DurationVar(&s.pause, "pause", 20*time.Second, "the average time between two freezes")
	if err := flags.Parse(args); err != nil {
		return err
	}
	if flags.NArg() == 0 || s.pause <= 0 {
		return errors.New("want a command and a positive pause, as in: stall make test")
	}

	cmd := exec.CommandContext(ctx, flags.Arg(0), flags.Args()[1:]...)
	cmd.Stdout = os.Stdout
	cmd.Stderr = os.Stderr
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) }
	if err := cmd.Start(); err != nil {
		return err
	}

	running, ended := context.WithCancel(ctx)
	freezes := make(chan int)
	go func() { freezes <- s.freezeRepeatedly(running, cmd.Process.Pid, log) }()
	err := cmd.Wait()
	ended()

	_, _ = fmt.Fprintf(log, "stall: %d freezes of %s, with the seed %d\n", <-freezes, s.freeze, s.seed)
	return err
}

// freezeRepeatedly freezes, in turn, all processes under root and one program among them, until ctx
// ends. It returns the number of freezes.
func (s schedule) freezeRepeatedly(ctx context.Context, root int, log io.Writer) (freezes int) {
	moments := rand.New(rand.NewPCG(s.seed, 0))
	choices := rand.New(rand.NewPCG(s.seed, 1))

	for ; ; freezes++ {
		pause := s.pause/2 + time.Duration(moments.Int64N(int64(s.pause)))
		if !wait.For(ctx, pause) {
			return freezes
		}

		// A signal to a process group would miss the servers, which have sessions of their own.
		victims := proctree.Read(root)
		what := "all processes"
		if program := oneProgram(victims, choices); freezes%2 == 1 && len(program) > 0 {
			victims = program
			what = fmt.Sprintf("%s (%d)", program[0].Comm, program[0].PID)
		}

		_, _ = fmt.Fprintf(log, "stall: %s freezing %s\n", time.Now().Format("15:04:05.000"), what)
		freeze(ctx, victims, s.freeze)
	}
}

// freeze stops processes for a time, or until ctx ends.
func freeze(ctx context.Context, processes []procfs.ProcStat, d time.Duration) {
	for _, p := range processes {
		// A test has frozen this one, and decides when it continues.
		if p.State == "T" {
			continue
		}
		if syscall.Kill(p.PID, syscall.SIGSTOP) == nil {
			defer syscall.Kill(p.PID, syscall.SIGCONT) //nolint:errcheck // it may have been killed meanwhile
		}
	}

	wait.For(ctx, d)
}
