package main

import (
	"io"
	"os"
	"path/filepath"
	"testing"
)

func TestSupervisor_RestartsChildProcessKilledBySIGHUPDuringStartup(t *testing.T) {
	// Like the real process before signal.Notify, the script does not handle SIGHUP. The reload
	// that is queued while it starts kills it.
	program := filepath.Join(t.TempDir(), "stores")
	if err := os.WriteFile(program, []byte("#!/bin/sh\nsleep 0.5\nexit 7\n"), 0o700); err != nil {
		t.Fatal(err)
	}

	c := &storesSupervisor{stderr: io.Discard, reloads: make(chan struct{}, 1)}
	c.reload()
	if err := c.runChildRetryingOnSIGHUP(t.Context(), program); err == nil || err.Error() != "exit status 7" {
		t.Errorf("got %v, want the script's own exit status", err)
	}
}
