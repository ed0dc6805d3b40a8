package devstack

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
)

// Upgrade stops the server, runs pg_upgrade, and starts the new version on the same port. That
// version must be installed, and at least 18. Nothing else may use p meanwhile.
func (p *Postgres) Upgrade(ctx context.Context, version string) error {
	bin, err := PostgresBinDir(version)
	if err != nil {
		return err
	}
	if err := p.Stop(); err != nil {
		return err
	}

	oldBin, oldData := p.bin, filepath.Join(p.dir, "before-"+version)
	if err := os.Rename(p.dataDir(), oldData); err != nil {
		return fmt.Errorf("moving the old data directory: %w", err)
	}

	oldVersion := p.cfg.Version
	p.bin = bin
	p.cfg.Version = version
	if err := p.initDataDirIfMissing(ctx); err != nil {
		return err
	}

	// Since Postgres 18, initdb enables checksums, and pg_upgrade needs the same in both clusters.
	if major, _ := strconv.Atoi(oldVersion); major < 18 {
		if err := runCommand(p.Command(ctx, "pg_checksums", "--disable", "--no-sync", p.dataDir())); err != nil {
			return err
		}
	}

	if err := p.upgradeFrom(ctx, oldBin, oldData); err != nil {
		return fmt.Errorf("upgrading Postgres to %s: %w\n%s", version, err, p.upgradeErrors())
	}
	return p.Start(ctx)
}

// upgradeErrors returns the errors in the logs of pg_upgrade, which Close removes.
func (p *Postgres) upgradeErrors() (found []byte) {
	logs, _ := filepath.Glob(p.dataFile("pg_upgrade_output.d/*/log/*.log")) // the pattern is valid
	for _, path := range logs {
		text, _ := os.ReadFile(path) // best effort
		for line := range bytes.Lines(text) {
			if bytes.Contains(bytes.ToLower(line), []byte("error:")) {
				found = append(found, line...)
			}
		}
	}
	return found
}

func (p *Postgres) upgradeFrom(ctx context.Context, oldBin, oldData string) (err error) {
	// The path of a socket must be short.
	sockets, err := os.MkdirTemp("/tmp", "pg_upgrade")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(sockets)) }()

	if err := p.chown(sockets); err != nil {
		return err
	}

	// pg_upgrade's servers listen only on the socket, so the port merely names it.
	port := strconv.Itoa(p.port)
	return runCommand(p.Command(ctx, "pg_upgrade", "--username=postgres", "--no-sync", "--socketdir="+sockets,
		"--old-bindir="+oldBin, "--old-datadir="+oldData, "--old-port="+port,
		"--new-bindir="+p.bin, "--new-datadir="+p.dataDir(), "--new-port="+port))
}
