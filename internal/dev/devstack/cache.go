package devstack

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// cacheDir returns the directory for downloads, which all checkouts share.
func cacheDir() (string, error) {
	base, err := os.UserCacheDir()
	if err != nil {
		return "", fmt.Errorf("finding the cache folder: %w", err)
	}

	dir := filepath.Join(base, "kafkasync")
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", fmt.Errorf("creating the cache folder: %w", err)
	}
	return dir, nil
}

// publicCacheDir returns the directory for servers that refuse to run as root. For root, it is
// outside the home directory, which the server's user could not read.
func publicCacheDir() (string, error) {
	if os.Geteuid() == 0 {
		return "/var/cache/kafkasync", nil
	}
	return cacheDir()
}

func createPublicCacheDir() (string, error) {
	cache, err := publicCacheDir()
	if err != nil {
		return "", err
	}
	if err := errors.Join(os.MkdirAll(cache, 0o755), os.Chmod(cache, 0o755)); err != nil {
		return "", fmt.Errorf("creating the cache folder: %w", err)
	}
	return cache, nil
}

// createDirAtomically creates dir so that it appears only once it is complete. build must create
// the directory staged, which is then renamed to dir; work is a scratch directory.
func createDirAtomically(dir string, build func(work, staged string) error) (err error) {
	work, err := os.MkdirTemp(filepath.Dir(dir), filepath.Base(dir)+"-")
	if err != nil {
		return fmt.Errorf("creating a folder for the download: %w", err)
	}
	defer func() { err = errors.Join(err, os.RemoveAll(work)) }()

	staged := filepath.Join(work, "whole")
	if err := build(work, staged); err != nil {
		return err
	}

	// ErrExist means that another process created dir first.
	if err := os.Rename(staged, dir); err != nil && !errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("moving the folder into place: %w", err)
	}
	return nil
}

// lockFile waits until it holds the exclusive lock on path. The kernel releases the
// lock if the process dies.
func lockFile(ctx context.Context, path string) (unlock func(), err error) {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_RDWR, 0o644)
	if err != nil {
		return nil, fmt.Errorf("opening the lock: %w", err)
	}

	for {
		err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
		if err == nil {
			// closing releases the lock; its error does not matter, since nothing was written
			return func() { _ = f.Close() }, nil
		}
		if !errors.Is(err, syscall.EWOULDBLOCK) && !errors.Is(err, syscall.EINTR) {
			return nil, errors.Join(fmt.Errorf("locking %s: %w", path, err), f.Close())
		}

		if err := wait.Sleep(ctx, 100*time.Millisecond); err != nil {
			return nil, errors.Join(fmt.Errorf("waiting for another process to free %s: %w", path, err), f.Close())
		}
	}
}

// makeWorldReadable lets every user read a directory and run its programs. The server runs as
// another user, and this process's umask may have denied that user access.
func makeWorldReadable(ctx context.Context, dir string) error {
	return runProgram(ctx, "", "chmod", "-R", "a+rX", dir)
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}
