package setup

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/api/client"
	"github.com/kafkasync/kafkasync/internal/control/web"
)

// checkDataDir checks whether the node could keep its state in dir. It writes nothing.
func checkDataDir(dir string) kafkasync.Finding {
	bad := func(what string, err error) kafkasync.Finding {
		return kafkasync.Finding{
			ID: "C02", Severity: kafkasync.SeverityError, What: fmt.Sprintf("data_dir %s: %s: %v", dir, what, err),
			Why: "the node would fail to start", Fix: "set data_dir to a directory that is writable by the user who runs the node",
		}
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
			what := "data_dir " + dir + " is writable"
			if at != filepath.Clean(dir) {
				what = "data_dir " + dir + " does not exist yet and can be created"
			}
			return kafkasync.Finding{ID: "C02", Severity: kafkasync.SeverityOK, What: what}
		case !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.ENOTDIR):
			return bad("the directory cannot be accessed", err)
		}
		at = filepath.Dir(at) // ends at the working directory or the root
	}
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
		dirFinding = kafkasync.Finding{
			ID: "C02", Severity: kafkasync.SeverityError, What: fmt.Sprintf("data_dir %s: another process is using the directory", dir),
			Why: "the node would fail to start", Fix: "stop that process, or set data_dir to an unused directory",
		}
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
func isDirLocked(dir string) bool {
	f, err := os.Open(filepath.Join(dir, stateFile))
	if err != nil {
		return false // no node has used dir; checkDataDir reports other errors
	}
	taken := errors.Is(syscall.Flock(int(f.Fd()), syscall.LOCK_SH|syscall.LOCK_NB), syscall.EWOULDBLOCK)
	_ = f.Close() // releases our lock; nothing was written
	return taken
}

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
		return kafkasync.Finding{ID: "C05", Severity: kafkasync.SeverityOK, What: fmt.Sprintf("the HTTP address %s is free", cfg.Listen)}, false
	case errors.Is(err, syscall.EADDRINUSE) && dataDirLocked && isNodeResponding(ctx, cfg):
		return kafkasync.Finding{ID: "C05", Severity: kafkasync.SeverityOK, What: fmt.Sprintf("the node is running at %s", cfg.Listen)}, true
	default:
		return httpAddressFinding(err), false
	}
}

func isNodeResponding(ctx context.Context, cfg config.HTTP) bool {
	c, err := client.New(cfg)
	if err != nil {
		return false
	}
	_, err = c.Get(ctx, "/healthz")
	return err == nil
}

func httpAddressFinding(err error) kafkasync.Finding {
	f := kafkasync.FindingOf("C05", err)
	f.Why = "the node would fail to start"
	return f
}

// peerTimeout is how long 'kafkasync check' waits for another node. It outlasts a stalled machine.
const peerTimeout = 4 * time.Second

// checkClusterNetwork checks whether this node could listen for its peers, and can reach
// them. If nodeIsRunning is set, the node's Raft address is expected to be in use.
func checkClusterNetwork(ctx context.Context, cfg *config.Config, nodeIsRunning bool) []kafkasync.Finding {
	if cfg.RaftAddress == "" {
		return nil
	}
	findings := []kafkasync.Finding{checkRaftAddress(ctx, cfg, nodeIsRunning)}
	if cfg.Cluster.TLS.Cert != "" {
		findings = append(findings, checkClusterTLS(cfg.Cluster.TLS))
	}
	// An even number of nodes is only a warning: after one of three nodes is removed, the other two
	// must still be able to start.
	if n := len(cfg.Cluster.Nodes); n%2 == 0 {
		findings = append(findings, kafkasync.Finding{
			ID: "C09", Severity: kafkasync.SeverityWarning, What: fmt.Sprintf("cluster.nodes lists an even number of nodes (%d)", n),
			Why: fmt.Sprintf("a cluster of %d nodes tolerates no more failures than a cluster of %d", n, n-1),
			Fix: "before the first start, list an odd number of nodes, such as 3; in a running cluster, " +
				"use 'kafkasync member add' or 'kafkasync member remove', and then update cluster.nodes",
		})
	}
	return append(findings, checkPeers(ctx, cfg)...)
}

func checkRaftAddress(ctx context.Context, cfg *config.Config, runs bool) kafkasync.Finding {
	var lc net.ListenConfig
	listener, err := lc.Listen(ctx, "tcp", cfg.RaftListen)
	if err == nil {
		err = listener.Close()
	}
	switch {
	case err == nil:
		return okFinding("C06", fmt.Sprintf("the Raft address %s of node %s is free", cfg.RaftListen, cfg.NodeID))
	case runs && errors.Is(err, syscall.EADDRINUSE):
		return okFinding("C06", fmt.Sprintf("node %s listens for its peers at %s", cfg.NodeID, cfg.RaftListen))
	default:
		return kafkasync.Finding{
			ID: "C06", Severity: kafkasync.SeverityError, What: fmt.Sprintf("node %s cannot listen for its peers at %s: %v", cfg.NodeID, cfg.RaftListen, err),
			Why: "the node would fail to start",
			Fix: "in cluster.nodes, set the node's raft or raft_listen to a free address of this machine; " +
				"if this machine should run a different node, select that node with --node",
		}
	}
}

func checkClusterTLS(files config.ClusterTLS) kafkasync.Finding {
	f := kafkasync.Finding{ID: "C07", Severity: kafkasync.SeverityOK, What: "the node certificate is signed by the CA in the config file"}
	if err := verifyNodeCertificate(files); err != nil {
		f.Severity, f.What = kafkasync.SeverityError, "cluster.tls cannot be used: "+err.Error()
		f.Why, f.Fix = "the other nodes would reject this node", "set cluster.tls to this node's certificate, its key, "+
			"and the CA certificate; the current user must be able to read the files"
	}
	return f
}

// verifyNodeCertificate returns an error if the other nodes would reject the certificate.
func verifyNodeCertificate(files config.ClusterTLS) error {
	pair, err := tls.LoadX509KeyPair(files.Cert, files.Key)
	if err != nil {
		return err
	}
	text, err := os.ReadFile(files.CA)
	if err != nil {
		return err
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(text) {
		return fmt.Errorf("%s contains no PEM certificate", files.CA)
	}
	intermediates := x509.NewCertPool()
	for _, der := range pair.Certificate[1:] {
		if cert, err := x509.ParseCertificate(der); err == nil {
			intermediates.AddCert(cert)
		}
	}
	for _, use := range []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth} {
		if _, err := pair.Leaf.Verify(x509.VerifyOptions{Roots: roots, Intermediates: intermediates, KeyUsages: []x509.ExtKeyUsage{use}}); err != nil {
			return err
		}
	}
	return nil
}

// checkPeers connects to the addresses of the other nodes. They may not have been started yet, so a
// failure is only a warning.
func checkPeers(ctx context.Context, cfg *config.Config) []kafkasync.Finding {
	ctx, cancel := context.WithTimeout(ctx, peerTimeout)
	defer cancel()
	others := otherNodes(cfg)
	findings := make([]kafkasync.Finding, len(others))
	var group sync.WaitGroup
	for i, n := range others {
		group.Go(func() { findings[i] = checkPeer(ctx, n) })
	}
	group.Wait()
	return findings
}

func otherNodes(cfg *config.Config) []config.Node {
	return slices.DeleteFunc(slices.Clone(cfg.Cluster.Nodes), func(n config.Node) bool { return n.ID == cfg.NodeID })
}

func checkPeer(ctx context.Context, n config.Node) kafkasync.Finding {
	conn, err := (&net.Dialer{}).DialContext(ctx, "tcp", n.Raft)
	if err == nil {
		err = conn.Close()
	}
	if err != nil {
		return kafkasync.Finding{
			ID: "C01", Severity: kafkasync.SeverityWarning, What: fmt.Sprintf("node %s is unreachable at %s: %v", n.ID, n.Raft, err),
			Why: "a new cluster forms only when all of its nodes can reach each other", Fix: "start the node; or, if the node is running, " +
				"allow connections from this machine",
		}
	}
	return kafkasync.Finding{ID: "C01", Severity: kafkasync.SeverityOK, What: fmt.Sprintf("node %s is reachable at %s", n.ID, n.Raft)}
}
