package setup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/api/client"
	"github.com/kafkasync/kafkasync/internal/control/web"
	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/internal/lib/flock"
	"github.com/kafkasync/kafkasync/internal/lib/machine"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// checkDataDir checks whether the node could keep its state in dir. It writes nothing.
func checkDataDir(dir string) kafkasync.Finding {
	bad := func(what string, err error) kafkasync.Finding {
		return finding.Error(finding.DataDir,
			fmt.Sprintf("data_dir %s: %s: %v", dir, what, err),
			"the node would fail to start",
			"set data_dir to a directory that is writable by the user who runs the node")
	}

	const readWriteEnter = 4 | 2 | 1
	at := filepath.Clean(dir)
	for {
		info, err := os.Stat(at)
		switch {
		case err == nil && !info.IsDir():
			return bad(at, syscall.ENOTDIR)
		case err == nil:
			if err := syscall.Access(at, readWriteEnter); err != nil {
				return bad("the current user cannot write to "+at, err)
			}
			if full := machine.DiskFault(at); full != nil {
				return finding.Error(finding.DataDir, "data_dir "+dir+": "+full.What, full.Risk, full.Fix)
			}

			what := "data_dir " + dir + " is writable"
			if at != filepath.Clean(dir) {
				what = "data_dir " + dir + " does not exist yet and can be created"
			}
			return finding.OK(finding.DataDir, what)
		case !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.ENOTDIR):
			return bad("the directory cannot be accessed", err)
		}
		at = filepath.Dir(at) // ends at the working directory or the root
	}
}

func checkPasswordsForLineBreaks(cfg *config.Config) []kafkasync.Finding {
	return slicesx.Map(cfg.Inputs.WithLineBreak, func(name string) kafkasync.Finding {
		return finding.Warning(finding.PasswordLineBreak,
			"the environment variable "+name+" ends with a line break",
			"the line break is sent as a part of the password, so the server probably rejects it",
			"remove the line break; for a Kubernetes Secret, use --from-literal, or printf instead of echo")
	})
}

// stateFile is the file that a node locks in its directory. It exists from the node's first start.
const stateFile = "raft.db"

// checkDataDirAndAddresses checks that data_dir is writable. It also checks that the configured
// addresses are free, or are in use by the node that this config describes. nodeRunning is true if
// a node responds at the HTTP address and a directory under data_dir is locked.
func checkDataDirAndAddresses(ctx context.Context, cfg *config.Config) (_ []kafkasync.Finding, nodeRunning bool) {
	dir := filepath.Join(cfg.DataDir, cfg.NodeID)
	used, _ := nodeDirs(cfg.DataDir) // checkDataDir reports the error
	address, nodeRunning := checkHTTPListenAddress(ctx, cfg.HTTP, slices.ContainsFunc(used, isDirLocked))

	dirFinding := checkDataDir(dir)
	if isDirLocked(dir) && !nodeRunning {
		dirFinding = finding.Error(finding.DataDir,
			fmt.Sprintf("data_dir %s: another process is using the directory", dir),
			"the node would fail to start",
			"stop that process, or set data_dir to an unused directory")
	}
	return append([]kafkasync.Finding{dirFinding, address}, checkClusterNetwork(ctx, cfg, nodeRunning)...), nodeRunning
}

// nodeDirs returns the state directories of all nodes that have used dataDir. It does not filter by
// node ID, because 'kafkasync check' may be run without one.
func nodeDirs(dataDir string) ([]string, error) {
	entries, err := os.ReadDir(dataDir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("searching data_dir for the state of earlier nodes: %w", err)
	}

	var found []string
	for _, e := range entries {
		dir := filepath.Join(dataDir, e.Name())
		// A permission error counts too, because the directory may be readable only by the node's
		// user.
		if _, err := os.Stat(filepath.Join(dir, stateFile)); err == nil || errors.Is(err, fs.ErrPermission) {
			found = append(found, dir)
		}
	}
	return found, nil
}

// isDirLocked reports whether a running node holds the lock on dir.
func isDirLocked(dir string) bool { return flock.IsHeld(filepath.Join(dir, stateFile)) }

// checkHTTPListenAddress checks that the configured HTTP address is free, or is in use by the node
// that this config describes. Set dataDirLocked if a node is running on the configured data_dir.
// nodeResponds is true if that node responds at the address.
func checkHTTPListenAddress(ctx context.Context, cfg config.HTTP, dataDirLocked bool) (_ kafkasync.Finding, nodeResponds bool) {
	server, err := web.New(web.Config{Listen: cfg.Listen, CertFile: cfg.TLS.Cert, KeyFile: cfg.TLS.Key},
		nil, nil, nil, slog.New(slog.DiscardHandler)) // used only to test Listen
	if err != nil {
		return httpAddressFinding(err), false
	}

	listener, err := server.Listen(ctx)
	if err == nil {
		err = listener.Close()
	}

	switch {
	case err == nil:
		return finding.OK(finding.HTTPAddress, fmt.Sprintf("the HTTP address %s is free", cfg.Listen)), false
	case errors.Is(err, syscall.EADDRINUSE) && dataDirLocked && isNodeResponding(ctx, cfg):
		return finding.OK(finding.HTTPAddress, "the node is running at "+cfg.Listen), true
	default:
		return httpAddressFinding(err), false
	}
}

func isNodeResponding(ctx context.Context, cfg config.HTTP) bool {
	c, err := client.New(config.HTTP{Listen: cfg.Listen, TLS: cfg.TLS}) // the node may still have an earlier token
	if err != nil {
		return false
	}
	_, err = c.Get(ctx, "/healthz")
	return err == nil
}

func httpAddressFinding(err error) kafkasync.Finding {
	f := kafkasync.FindingOf(finding.HTTPAddress, err)
	f.Why = "the node would fail to start"
	return f
}
