package e2e_test

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

func TestRecover_AdoptsOrReplacesSlotAfterDataDirLoss(t *testing.T) {
	tier.Set(t, tier.Repair)
	t.Parallel()
	forget := func(s *scenario) {
		s.end()
		awaitSlotReleased(s.t, s.url, s.slot())
		if err := os.RemoveAll(filepath.Join(s.sandbox.dir, "data")); err != nil {
			s.t.Fatal(err)
		}
	}

	t.Run("a surviving slot is adopted by command", func(t *testing.T) {
		s := newScenario(t, devtest.Postgres(t), "adopted")
		s.begin()
		s.writePublished()

		forget(s)
		s.write(false) // the slot retains this change
		s.start()

		s.awaitHalted("stopped", "belongs to another kafkasync")
		s.runFix("recover", s.name, "--adopt-slot")

		s.writePublished()
		s.checkGaps(s.gaps(len(scenarioTables)), true)
		if gaps := s.status().Gaps; gaps[0].From != "" || gaps[1].From != "" {
			t.Errorf("got the gaps %+v, want them to begin at the tables' beginning", gaps)
		}
		s.end()
	})

	t.Run("under another name, the slot still needs a command", func(t *testing.T) {
		s := newScenario(t, devtest.Postgres(t), "renamed")
		s.begin()
		s.writePublished()

		forget(s)
		s.sandbox.name = uniqueName()
		s.configure(s.url, "- {match: public.*, topic: '"+s.topic+"-new-{table}'}")
		s.start()

		message := s.awaitHalted("stopped",
			"there is already a replication slot kafkasync_renamed, which this pipeline did not create")
		s.runFix(s.commandIn(message)...)
		s.end()
	})

	t.Run("without the slot, the pipeline starts over", func(t *testing.T) {
		s := newScenario(t, devtest.Postgres(t), "started_over")
		s.begin()
		s.writePublished()

		forget(s)
		dropSlot(s.t, s.url, s.slot())
		s.writeLost()

		s.start()
		s.awaitHalted("stopped", "belongs to another kafkasync")
		s.runFix("adopt", "--yes")

		s.writePublished()
		s.checkGaps(s.gaps(len(scenarioTables)), true)
		s.end()
	})
}

// startForeignReader runs pg_recvlogical on the slot and waits until it is attached. fsync is the
// interval at which it confirms what it has read; "0" means never.
func (s *scenario) startForeignReader(fsync string) process {
	s.t.Helper()
	awaitSlotReleased(s.t, s.url, s.slot())
	program := filepath.Join(s.server.BinDir(), "pg_recvlogical")
	r := launch(s.t, "pg_recvlogical", exec.CommandContext(context.WithoutCancel(s.t.Context()), program,
		"-d", s.url, "-S", s.slot(), "--start", "--no-loop",
		"-f", os.DevNull, "-F", fsync, "-s", fsync, "-o", "proto_version=1", "-o", "publication_names="+s.slot()))
	devtest.Until(s.t, time.Minute, "pg_recvlogical reads the slot", func() bool {
		return hasReader(s.t, s.url, s.slot())
	})
	return r
}

func TestSlot_OtherClientUsingSlotIsNotTerminated(t *testing.T) {
	tier.Set(t, tier.Repair)
	t.Parallel()
	t.Run("the pipeline waits for the client", func(t *testing.T) {
		s := newScenario(t, devtest.Postgres(t), "waited_for")
		s.begin()
		s.writePublished()
		s.end()

		r := s.startForeignReader("0")
		s.write(false)
		s.start()

		s.awaitHalted("waiting", "the replication slot kafkasync_waited_for is being read by process ",
			"pg_recvlogical", "stop that program", "SELECT pg_terminate_backend(")
		eventually(t, time.Minute, func() string { return s.sandbox.restartsProblem(t, 3) })
		if !r.alive() {
			t.Error("got an exited pg_recvlogical, want it to keep running")
		}
		if lines := linesWith(s.node.Log(), "is being read by process"); len(lines) != 1 {
			t.Errorf("got %d log lines about the other client, want 1:\n%s", len(lines), strings.Join(lines, "\n"))
		}

		// Discarding changes is refused, because the pipeline can resume without loss.
		_, stderr, code := s.sandbox.command(t, "recover", s.name, "--new-slot")
		problem := missingText("recover", stderr,
			"has not stopped, and will resume without loss once this error is resolved", "--accept-gap")
		if problem != "" || code != 1 {
			t.Errorf("got exit status %d, want 1; %s", code, problem)
		}

		r.kill(t)
		s.node.awaitState(t, "streaming")
		s.writePublished()
		s.gaps(0)
		s.checkMarks()
		s.end()
	})

	t.Run("what the client has consumed is a gap", func(t *testing.T) {
		s := newScenario(t, devtest.Postgres(t), "taken")
		s.begin()
		s.writePublished()
		s.end()

		r := s.startForeignReader("1")
		s.writeLost()
		eventually(t, time.Minute, func() string {
			at, err := confirmedLSNReader(s.url, s.slot())(t.Context())
			if taken := s.marks[len(s.marks)-1].by; err != nil || at < taken {
				return fmt.Sprintf("the slot is at %s (%v), want %s", formatLSN(at), err, formatLSN(taken))
			}
			return ""
		})

		r.kill(t)
		s.start()
		message := s.awaitHalted("stopped", "has moved to", "another client has read the slot")
		s.runFix(s.commandIn(message)...)

		s.writePublished()
		s.checkGaps(s.gaps(len(scenarioTables)), false)
		s.end()
	})
}

// A SQL_ASCII database can hold text that is not UTF-8, which cannot be published.
func TestRecover_SkipsUnpublishableChange(t *testing.T) {
	tier.Set(t, tier.Repair)
	t.Parallel()

	s := newScenario(t, devtest.Postgres(t), "unreadable")
	ascii := s.database() + "_ascii"
	s.sql("CREATE DATABASE " + ascii + " ENCODING SQL_ASCII TEMPLATE template0 LC_COLLATE 'C' LC_CTYPE 'C'")
	t.Cleanup(func() {
		if err := s.server.DropDatabase(context.WithoutCancel(t.Context()), ascii); err != nil {
			t.Error(err)
		}
	})

	s.url = s.server.URL(ascii)
	s.sql(scenarioSchema)
	s.configure(s.url, fmt.Sprintf("- {match: public.products, topic: %s-products, payload: [id, name]}\n"+
		"- {match: public.orders, topic: %[1]s-orders}", s.topic))
	s.begin()

	unreadable := func() (beyond string) {
		s.writePublished()
		after := s.position("pg_current_wal_insert_lsn()")
		id := len(s.marks) + 1
		s.sql(fmt.Sprintf("WITH o AS (INSERT INTO orders VALUES (%d)) INSERT INTO products VALUES (%[1]d, E'\\xe9')",
			id))
		by := s.position("pg_current_wal_lsn()")
		s.marks = append(s.marks, mark{id: id, after: after, by: by, lost: true})

		s.awaitHalted("stopped", `column "name" of a changed row of public.products contains text that is not UTF-8`)
		p, err := s.sandbox.pipeline(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		return p.Position[:strings.LastIndexByte(p.Position, ':')+1] + formatLSN(by)
	}

	beyond := unreadable()
	_, stderr, code := s.sandbox.command(t, "recover", s.name, "--skip-to", beyond)
	if code != 2 || !strings.Contains(stderr, "add --accept-gap") {
		t.Errorf("without --accept-gap: got exit status %d and %q, want 2 and the missing flag", code, stderr)
	}

	s.runFix("recover", s.name, "--skip-to", beyond, "--accept-gap")
	s.writePublished()
	s.checkGaps(s.gaps(len(scenarioTables)), false)

	beyond = unreadable()
	out, _, code := s.sandbox.command(t, "position", "set", s.name, beyond)
	problem := missingText("position set", oneLine(out), "will be interrupted and resume at "+beyond,
		"Nothing was changed")
	if problem != "" || code != 1 {
		t.Errorf("without --yes: got exit status %d, want 1; %s", code, problem)
	}

	s.runFix("position", "set", s.name, beyond, "--yes")
	s.writePublished()
	s.checkGaps(s.gaps(2*len(scenarioTables)), false)
	s.end()
}

// checkRejected runs a command that must fail with the given exit status and messages.
func (s *scenario) checkRejected(code int, args []string, wantText ...string) {
	s.t.Helper()
	out, stderr, got := s.sandbox.command(s.t, args...)
	s.t.Logf("kafkasync %s\n%s%s", strings.Join(args, " "), out, stderr)
	problem := missingText(strings.Join(args, " "), oneLine(stderr), wantText...)
	if problem != "" || got != code || out != "" {
		s.t.Errorf("kafkasync %s: got exit status %d and the output %q, want %d and none; %s",
			strings.Join(args, " "), got, out, code, problem)
	}
}

func TestCommands_RejectHarmfulRequests(t *testing.T) {
	tier.Set(t, tier.Repair)
	t.Parallel()

	s := newScenario(t, devtest.Postgres(t), "healthy")
	s.begin()
	s.writePublished()

	var p api.Pipeline
	eventually(t, time.Minute, func() string { // The position may move between the two requests.
		var err error
		if p, err = s.sandbox.pipeline(t.Context()); err != nil {
			return err.Error()
		}
		return missingText("position show", oneLine(s.sandbox.mustRun(t, "position", "show", s.name)),
			"position "+p.Position, "node a", "epoch 1")
	})

	early := p.Position[:strings.LastIndexByte(p.Position, ':')] + ":0/1"
	late := p.Position[:strings.LastIndexByte(p.Position, ':')] + ":FF/0"
	for _, tt := range []struct {
		command  string // the command line
		wantText []string
	}{
		{
			"recover healthy --new-slot",
			[]string{
				"pipeline healthy is streaming: there is nothing to recover",
				"kafkasync position set healthy POSITION",
			},
		},
		{"recover healthy --adopt-slot --accept-gap", []string{"there is nothing to recover"}},
		{"recover healthi --new-slot", []string{"there is no pipeline healthi", "did you mean healthy?"}},
		{"position show healthi", []string{"there is no pipeline healthi", "did you mean healthy?"}},
		{"position set healthy --yes " + p.Position + "x", []string{"is not an LSN", "kafkasync position show"}},
		{
			"position set healthy --yes " + early,
			[]string{"slot kafkasync_healthy has already advanced to", "the server cannot send earlier WAL"},
		},
		{"position set healthy --yes " + late, []string{"the position is beyond the end of the server's WAL"}},
		{
			"position set healthy --yes 1:1:0/16B3748",
			[]string{"does not belong to this server, which has the system identifier "},
		},
		{
			"table forget healthy public.products --yes",
			[]string{
				"a table rule of pipeline healthy still captures public.products",
				"remove the rule from the config file",
			},
		},
		{
			"table forget healthy public.product --yes",
			[]string{"pipeline healthy does not capture public.product", "did you mean public.products?"},
		},
		{"pipeline drop healthi --yes", []string{"there is no pipeline healthi", "did you mean healthy?"}},
	} {
		s.checkRejected(1, strings.Fields(tt.command), tt.wantText...)
	}

	s.checkRejected(2, []string{"recover", "healthy"}, "exactly one of the flags --new-slot, --adopt-slot or --skip-to")
	s.checkRejected(2, []string{"recover"}, "recover needs PIPELINE")

	// The config file that a command reads may have a different token than the node.
	file, err := os.ReadFile(s.sandbox.file)
	if err != nil {
		t.Fatal(err)
	}
	s.sandbox.write(t, strings.Replace(string(file), operatorToken, "guessed", 1))
	s.checkRejected(1, []string{"pipeline", "drop", "healthy", "--yes"},
		"the node at "+s.sandbox.http+" rejected the token (http.token)", "set http.token in the config file")

	s.sandbox.write(t, strings.Replace(string(file), ", token: "+operatorToken, "", 1))
	s.checkRejected(1, []string{"pipeline", "drop", "healthy", "--yes"},
		"need http.token, which the config file does not set")
	s.sandbox.write(t, string(file))

	s.writePublished()
	s.gaps(0)
	s.checkMarks()
	if strings.Contains(s.node.Log(), operatorToken) {
		t.Error("got the token in the log, want it nowhere")
	}
	s.end()
}

func TestForgetAndDropCommands_CleanUpPublicationAndSlot(t *testing.T) {
	tier.Set(t, tier.Repair)
	t.Parallel()

	s := newScenario(t, devtest.Postgres(t), "dropped")
	s.begin()
	s.writePublished()
	s.end()

	s.configure(s.url, "- {match: public.products, topic: "+s.topic+"-products}")
	s.start()
	message := s.awaitHalted("waiting",
		"public.orders is captured by this pipeline, but no longer matches any rule in the config file")

	_, rest, _ := strings.Cut(message, "kafkasync table forget ")
	command, _, _ := strings.Cut(rest, " (")
	forget := append([]string{"table", "forget"}, strings.Fields(command)...)
	out, _, code := s.sandbox.command(t, forget...)
	problem := missingText("table forget", oneLine(out), "will remove public.orders from its list of captured tables",
		`ALTER PUBLICATION "kafkasync_dropped" DROP TABLE ONLY "public"."orders";`, "Nothing was changed")
	if problem != "" || code != 1 {
		t.Errorf("without --yes: got exit status %d, want 1; %s", code, problem)
	}

	s.runFix(append(forget, "--yes")...)
	s.sql("INSERT INTO orders VALUES (1000)") // no longer captured
	s.write(false)
	if p, err := s.sandbox.pipeline(t.Context()); err != nil || len(p.Tables) != 1 || p.Tables[0] != "public.products" {
		t.Errorf("got the tables %v (%v), want public.products alone", p.Tables, err)
	}

	awaitDrained(t, s.url, s.slot())
	if found := s.published("products"); found[1] == 0 || found[2] == 0 {
		t.Errorf("got the products %v, want 1 and 2", found)
	}

	drop := []string{"pipeline", "drop", "dropped"}
	out, _, code = s.sandbox.command(t, drop...)
	problem = missingText("pipeline drop", oneLine(out), "The slot and the publication will be removed",
		"Nothing was changed")
	if problem != "" || code != 1 {
		t.Errorf("without --yes: got exit status %d, want 1; %s", code, problem)
	}

	out, stderr, code := s.sandbox.command(t, append(drop, "--yes")...)
	problem = missingText("pipeline drop", oneLine(out),
		"Pipeline dropped was dropped. Remove the pipeline from the config file")
	if problem != "" || code != 0 {
		t.Errorf("got exit status %d and %s, want 0; %s", code, stderr, problem)
	}

	s.node.awaitState(t, "stopped", "pipeline dropped was dropped")
	left := query[int](t, s.url, "SELECT (SELECT count(*) FROM pg_publication)::int + "+
		"(SELECT count(*) FROM pg_replication_slots WHERE database = current_database())::int")
	if left != 0 {
		t.Errorf("got %d slots and publications, want none", left)
	}

	s.checkRejected(1, append(drop, "--yes"), "pipeline dropped was dropped")
	s.end()

	// After a restart with the pipeline still configured, it starts from scratch.
	s.begin()
	s.sql("INSERT INTO products VALUES (1001)")
	awaitDrained(t, s.url, s.slot())
	if found := s.published("products"); found[1001] == 0 {
		t.Errorf("got the products %v, want 1001", found)
	}
	s.end()
}
