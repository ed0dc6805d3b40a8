package main_test

import (
	"context"
	"log/slog"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/web"
)

// echoOperator is an operator that rejects each command, with its logged command line as the reason.
type echoOperator struct{}

func (echoOperator) ExecuteCommand(_ context.Context, o api.Command) (api.Result, error) {
	refusal := &api.Refusal{Code: 409}
	refusal.Fault.What = o.CommandLine()
	return api.Result{}, refusal
}

func TestAdminCommand_ServerReconstructsTheCommandLineTheUserEntered(t *testing.T) {
	server, err := web.New(web.Config{Listen: "127.0.0.1:0", Token: "s3cret"}, nil,
		echoOperator{}, prometheus.NewRegistry(), slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	ln, err := server.Listen(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	served := make(chan error)
	go func() { served <- server.Serve(t.Context(), ln) }()
	t.Cleanup(func() { _ = <-served })
	path := configFile(t, "http: {listen: '"+ln.Addr().String()+"', token: s3cret}")

	for _, typed := range []string{
		"recover shop --new-slot", "recover shop --adopt-slot",
		"recover shop --skip-to 1:1:0/16B3748 --accept-gap", "position set shop 1:1:0/16B3748 --yes",
		"table forget shop public.t --yes", "pipeline drop shop", "pipeline pause shop",
		"pipeline resume shop", "member add d 10.0.0.4:7400 --yes",
		"member remove c --yes", "member transfer --yes", "member transfer b",
		"acknowledge", "backfill cancel 7", "gap close shop public.t --yes",
		`backfill start shop --table 'public.*' --where 'name = '\''a b'\''' --for indexer --rate 5`,
		"store verify search --repair", `consumer forget 'x$(y); '\''z'`,
		"consumer forget -- --yes", "gap close --yes -- shop -a.b", "backfill start shop --table=-a.b",
		"store rebuild search", "reload", "store drop search --yes",
		"deletes --approve aa-9,bb", "deletes --decline bb", "backfill pause --for indexer", "backfill start shop --table a.b --guarded",
	} {
		words, err := exec.CommandContext(t.Context(), "sh", "-c", `printf '%s\n' `+typed).Output()
		if err != nil {
			t.Fatal(err)
		}

		args := strings.Split(strings.TrimSpace(string(words)), "\n")
		end := slices.Index(append(args, "--"), "--") // of the flags
		got := runCommand(t.Context(), slices.Insert(args, end, "-c", path)...)
		if want := "kafkasync: kafkasync " + typed + "\n"; got.stderr != want {
			t.Errorf("got %+v, want %q", got, want)
		}
	}
}
