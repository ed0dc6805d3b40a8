package main_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync"
	main "github.com/kafkasync/kafkasync/cmd/kafkasync"
)

func TestUsage_ErrorsExitWithStatus2(t *testing.T) {
	oneNode := configFile(t, "cluster: {nodes: [{id: a}]}")
	tests := []struct {
		args []string
		want string
	}{
		{nil, "missing command"},
		{[]string{"nosuch"}, `unknown command "nosuch"`},
		{[]string{"chek"}, "Did you mean this?\n\tcheck"},
		{[]string{"nosuch", "--bogus"}, `unknown command "nosuch"`},
		{[]string{"--bogus"}, "unknown flag: --bogus"},
		{[]string{"run", "--bogus"}, "unknown flag: --bogus"},
		{[]string{"run", "extra"}, `"extra"`},
		{[]string{"run", "-c"}, "needs an argument"},
		{[]string{"run", "-c", oneNode, "--node", "b"}, `lists only node "a"`},
		{[]string{"run", "-c", oneNode, "--log-format", "xml"}, `text or json, not "xml"`},
		{[]string{"run", "--log-level", "loud"}, `level string "loud"`},
		{[]string{"check", "extra"}, `"extra"`},
		{[]string{"status", "extra"}, `"extra"`},
		{[]string{"consume"}, "consume needs exactly one TOPIC, but was given 0 arguments"},
		{[]string{"consume", "a", "b"}, "consume needs exactly one TOPIC, but was given 2 arguments"},
		{[]string{"consume", "a", "--limit", "many"}, `"--limit" flag`},
		{[]string{"consume", "a", "--limit", "-1"}, "--limit cannot be -1"},
		{[]string{"recover", "--new-slot"}, "recover needs PIPELINE, but was given no arguments"},
		{[]string{"recover", "shop"}, "exactly one of the flags --new-slot, --adopt-slot or --skip-to"},
		{[]string{"recover", "shop", "--new-slot", "--adopt-slot"}, "exactly one of the flags --new-slot"},
		{[]string{"recover", "shop", "--skip-to", "x"}, "add --accept-gap to confirm"},
		{[]string{"position"}, "missing subcommand: the subcommands of kafkasync position are show, set"},
		{
			[]string{"position", "move"},
			`unknown command "move" for "kafkasync position": the subcommands are show, set`,
		},
		{[]string{"position", "show", "a", "b"}, "show needs PIPELINE, but was given a b"},
		{[]string{"position", "set", "shop"}, "set needs PIPELINE and POSITION, but was given shop"},
		{[]string{"table"}, "missing subcommand: the subcommands of kafkasync table are forget"},
		{[]string{"table", "forget", "shop"}, "forget needs PIPELINE and TABLE, but was given shop"},
		{[]string{"pipeline", "drop"}, "drop needs PIPELINE, but was given no arguments"},
		{[]string{"member"}, "missing subcommand: the subcommands of kafkasync member are list, add, remove, transfer"},
		{[]string{"member", "add", "d"}, "add needs NODE and RAFT-ADDRESS, but was given d"},
		{[]string{"member", "remove"}, "remove needs NODE, but was given no arguments"},
		{[]string{"member", "transfer", "a", "b"}, "transfer accepts at most one NODE, but was given a b"},
		{[]string{"init"}, "use --database URL"},
		{[]string{"init", "--database", "oracle://x"}, "starts with postgres://, mysql:// or mariadb://"},
		{[]string{"init", "--database", "postgres://db/shop"}, "the URL names no user"},
		{
			[]string{"init", "--database", "postgres://cdc@db/shop", "--password-env", "NO_SUCH"},
			"NO_SUCH (from --password-env) is not set",
		},
		{
			[]string{"init", "--database", "postgres://cdc@db/shop", "--kafka-config", "sasl.password=x"},
			"sasl.password=${KAFKA_PASSWORD}",
		},
		{[]string{"manual"}, "manual needs DIRECTORY, but was given no arguments"},
		{[]string{"demo", "extra"}, `"extra"`},
		{[]string{"demo", "--rows", "many"}, `"--rows" flag`},
		{[]string{"demo", "--source", "oracle"}, "use one of postgres, mysql, mariadb"},
		{
			[]string{"init", "--store", "redstream=redis://r", "--table", "t", "--query", "t.sql"},
			"--query does not apply to the target redstream",
		},
		{[]string{"demo", "--store", "solr"}, "use one of redis, opensearch"},
		{[]string{"demo", "--rows", "999"}, "--rows cannot be 999"},
		{[]string{"version", "extra"}, `"extra"`},
		{[]string{"help", "nosuch"}, `unknown command "nosuch"`},
		{[]string{"completion"}, "missing shell"},
		{[]string{"completion", "nosuch"}, `unknown command "nosuch"`},
	}

	for _, tt := range tests {
		t.Run(strings.Join(tt.args, " "), func(t *testing.T) {
			got := runCommand(t.Context(), tt.args...)
			if got.exit != 2 {
				t.Errorf("exit: got %d, want 2", got.exit)
			}
			if got.stdout != "" {
				t.Errorf("stdout: got %q, want nothing", got.stdout)
			}
			if strings.Count(got.stderr, tt.want) != 1 {
				t.Errorf("stderr: got %q, want %q once", got.stderr, tt.want)
			}
		})
	}
}

func TestRun_RejectsUnknownNodeIDFromEnvironment(t *testing.T) {
	t.Setenv("KAFKASYNC_NODE", "b")
	got := runCommand(t.Context(), "run", "-c", configFile(t, "cluster: {nodes: [{id: a}]}"))
	if got.exit != 2 || !strings.Contains(got.stderr, `choosing node "b"`) {
		t.Errorf("got exit %d and %q, want 2 and the node", got.exit, got.stderr)
	}
}

func TestHelp_MatchesGoldenFiles(t *testing.T) {
	t.Setenv("KAFKASYNC_NODE", "shown-nowhere")
	for _, args := range []string{
		"", "init", "run", "check", "status", "consume", "recover", "position",
		"position show", "position set", "table forget", "pipeline drop", "demo", "version",
		"member", "member list", "member add", "member remove", "member transfer",
		"consumer lag", "consumer reset", "dlq list", "dlq redrive",
	} {
		name := "help.txt"
		if args != "" {
			name = "help_" + strings.ReplaceAll(args, " ", "_") + ".txt"
		}
		t.Run(name, func(t *testing.T) {
			got := runCommand(t.Context(), append(strings.Fields(args), "--help")...)
			if got.exit != 0 || got.stderr != "" {
				t.Errorf("got exit %d and %q, want 0 and no error", got.exit, got.stderr)
			}
			checkGolden(t, name, got.stdout)
			if same := runCommand(t.Context(), append([]string{"help"}, strings.Fields(args)...)...); same != got {
				t.Errorf("kafkasync help %s: got %+v, want what --help prints", args, same)
			}
		})
	}
}

func TestHelp_EveryCommandHasSummaryAndExample(t *testing.T) {
	for _, cmd := range main.NewRoot(io.Discard, io.Discard).Commands() {
		if cmd.Name() == "help" || cmd.Name() == "completion" {
			continue
		}
		if cmd.Short == "" || !strings.Contains(cmd.Example, "  kafkasync "+cmd.Name()) {
			t.Errorf("%s: got %q and the examples %q, want a line and an example", cmd.Name(), cmd.Short, cmd.Example)
		}
	}
}

func TestCompletion_GeneratesShellScripts(t *testing.T) {
	for _, shell := range []string{"bash", "fish", "powershell", "zsh"} {
		got := runCommand(t.Context(), "completion", shell)
		if got.exit != 0 || !strings.Contains(got.stdout, "kafkasync") {
			t.Errorf("%s: got exit %d and %d bytes, want a script", shell, got.exit, len(got.stdout))
		}
	}
}

func TestPrintError_ShowsRiskAndSuggestedRemedy(t *testing.T) {
	fault := &kafkasync.Fault{
		Class: kafkasync.Stop, What: "the replication slot kafkasync_shop does not exist",
		Risk: "changes since 0/16B3748",
		Fix:  "kafkasync recover shop --new-slot\nkafkasync recover shop --accept-gap", Err: errors.New("ERROR 42704"),
	}
	tests := []struct {
		name string
		err  error
		want string
	}{
		{"plain", errors.New("reading x: broken"), "kafkasync: reading x: broken\n"},
		{"fault", fault, "kafkasync: the replication slot kafkasync_shop does not exist: ERROR 42704\n" +
			"  at risk: changes since 0/16B3748\n" +
			"  to fix: kafkasync recover shop --new-slot\n          kafkasync recover shop --accept-gap\n"},
		{
			"wrapped fault", fmt.Errorf("opening: %w", &kafkasync.Fault{What: "no", Fix: "do"}),
			"kafkasync: opening: no\n  to fix: do\n",
		},
		{
			"fault in the middle", fmt.Errorf("opening (%w) again", &kafkasync.Fault{What: "no", Fix: "do"}),
			"kafkasync: opening (no; to fix: do) again\n",
		},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			var out bytes.Buffer
			main.PrintError(&out, tt.err)
			if out.String() != tt.want {
				t.Errorf("got %q, want %q", out.String(), tt.want)
			}
		})
	}
}
