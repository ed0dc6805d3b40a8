package devstack

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// createDataDir creates the data directory. initdb takes more CPU than the rest of a server's
// start, so a server without a password gets a copy of a cached data directory instead.
func (p *Postgres) createDataDir(ctx context.Context) error {
	line := []string{"-U", "postgres", "-E", "UTF8", "--locale=C", "--no-sync"}
	if p.cfg.Password != "" {
		pwfile := filepath.Join(p.dir, "password")
		if err := p.writePrivateFile(pwfile, p.cfg.Password+"\n"); err != nil {
			return err
		}
		return runCommand(p.Command(ctx, "initdb", append(line, "--auth=scram-sha-256", "--pwfile="+pwfile, "-D", p.dataDir())...))
	}

	line = append(line, "--auth=trust")
	prepared, err := p.initdbCachePath(ctx, line)
	if err != nil {
		return err
	}

	if exists(prepared) {
		return errors.Join(runProgram(ctx, "", "cp", "-a", prepared, p.dataDir()), p.assignNewSystemIdentifier(ctx))
	}

	if err := runCommand(p.Command(ctx, "initdb", append(line, "-D", p.dataDir())...)); err != nil {
		return err
	}
	return p.copyDataDirToCache(ctx, prepared)
}

// initdbCachePath returns the cache directory for the output of this version's initdb with the
// given arguments.
func (p *Postgres) initdbCachePath(ctx context.Context, line []string) (string, error) {
	version, err := p.Command(ctx, "initdb", "--version").Output()
	if err != nil {
		return "", fmt.Errorf("asking initdb for its version: %w", err)
	}
	cache, err := cacheDir()
	if err != nil {
		return "", err
	}

	made := sha256.Sum256([]byte(string(version) + strings.Join(line, " ")))
	return filepath.Join(cache, fmt.Sprintf("postgresql-cluster-%x", made[:4])), nil
}

// copyDataDirToCache caches the new data directory for later servers. It omits the WAL, because
// assignNewSystemIdentifier writes a new WAL.
func (p *Postgres) copyDataDirToCache(ctx context.Context, prepared string) error {
	return createDirAtomically(prepared, func(_, staged string) error {
		if err := runProgram(ctx, "", "cp", "-a", p.dataDir(), staged); err != nil {
			return err
		}

		log, err := filepath.Glob(filepath.Join(staged, "pg_wal", "0*"))
		for _, file := range log {
			err = errors.Join(err, os.Remove(file))
		}
		return err
	})
}

// assignNewSystemIdentifier gives a copied data directory a unique system identifier. The
// identifier is the first field of pg_control. Overwriting it invalidates the checksum, which
// pg_resetwal repairs while it writes a new WAL with the identifier.
func (p *Postgres) assignNewSystemIdentifier(ctx context.Context) error {
	var id [8]byte
	_, _ = rand.Read(id[:]) // never fails
	id[7] &= 0x7f           // some Postgres functions return it as a signed number

	control, err := os.OpenFile(p.dataFile("global/pg_control"), os.O_WRONLY, 0)
	if err != nil {
		return fmt.Errorf("opening pg_control: %w", err)
	}
	if _, err := control.WriteAt(id[:], 0); err != nil {
		return errors.Join(fmt.Errorf("writing a new identifier: %w", err), control.Close())
	}
	if err := control.Close(); err != nil {
		return fmt.Errorf("writing a new identifier: %w", err)
	}

	return runCommand(p.Command(ctx, "pg_resetwal", "-f", "-D", p.dataDir()))
}
