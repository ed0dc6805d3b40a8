package setup

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"slices"
	"syscall"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/textfile"
)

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
	return append(findings, checkNodeList(ctx, cfg)...)
}

// checkClusterFromOutside stands in for the checks of this machine if no node is selected.
// isAnyRunning says whether a node is reachable.
func checkClusterFromOutside(ctx context.Context, cfg *config.Config) (_ []kafkasync.Finding, isAnyRunning bool) {
	unchecked := finding.OK(finding.DataDir, "no node is selected, so no data_dir, listen address or certificate was checked")
	unchecked.Fix = "on each machine, also run the check with --node ID, or with " + NodeVariable + " set"

	findings := checkNodeList(ctx, cfg)
	isAnyRunning = slices.ContainsFunc(findings, func(f kafkasync.Finding) bool {
		return f.ID == finding.Peers && f.Severity == kafkasync.SeverityOK
	})
	return append(findings, unchecked), isAnyRunning
}

// checkNodeList checks the number of nodes, and whether this machine reaches the other nodes.
func checkNodeList(ctx context.Context, cfg *config.Config) (findings []kafkasync.Finding) {
	// An even number of nodes is only a warning: after one of three nodes is removed, the other two
	// must still be able to start.
	if n := len(cfg.Cluster.Nodes); n%2 == 0 {
		findings = append(findings, finding.Warning(finding.NodeCount,
			fmt.Sprintf("cluster.nodes lists an even number of nodes (%d)", n),
			fmt.Sprintf("a cluster of %d nodes tolerates no more failures than a cluster of %d", n, n-1),
			"before the first start, list an odd number of nodes, such as 3; in a running cluster, "+
				"use 'kafkasync member add' or 'kafkasync member remove', and then update cluster.nodes"))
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
		return finding.OK(finding.RaftAddress,
			fmt.Sprintf("the Raft address %s of node %s is free", cfg.RaftListen, cfg.NodeID))
	case runs && errors.Is(err, syscall.EADDRINUSE):
		return finding.OK(finding.RaftAddress,
			fmt.Sprintf("node %s listens for its peers at %s", cfg.NodeID, cfg.RaftListen))
	default:
		return finding.Error(finding.RaftAddress,
			fmt.Sprintf("node %s cannot listen for its peers at %s: %v", cfg.NodeID, cfg.RaftListen, err),
			"the node would fail to start",
			"in cluster.nodes, set the node's raft or raft_listen to a free address of this machine; "+
				"if this machine should run a different node, select that node with --node")
	}
}

func checkClusterTLS(files config.ClusterTLS) kafkasync.Finding {
	err := verifyNodeCertificate(files)
	if err == nil {
		return finding.OK(finding.NodeCertificate, "the node certificate is signed by the CA in the config file")
	}

	return finding.Error(finding.NodeCertificate,
		"cluster.tls cannot be used: "+err.Error(),
		"the other nodes would reject this node",
		"set cluster.tls to this node's certificate, its key, and the CA certificate; the current user must be able to read the files")
}

// verifyNodeCertificate returns an error if the other nodes would reject the certificate.
func verifyNodeCertificate(files config.ClusterTLS) error {
	pair, err := textfile.ReadKeyPair(files.Cert, files.Key)
	if err != nil {
		return err
	}
	text, err := textfile.Read(files.CA)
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
		opts := x509.VerifyOptions{Roots: roots, Intermediates: intermediates, KeyUsages: []x509.ExtKeyUsage{use}}
		if _, err := pair.Leaf.Verify(opts); err != nil {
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

	return slicesx.MapConcurrently(otherNodes(cfg), func(n config.Node) kafkasync.Finding { return checkPeer(ctx, n) })
}

func otherNodes(cfg *config.Config) []config.Node {
	return slicesx.WithoutFunc(cfg.Cluster.Nodes, func(n config.Node) bool { return n.ID == cfg.NodeID })
}

func otherHTTPAddresses(cfg *config.Config) []string {
	return slicesx.Map(otherNodes(cfg), func(n config.Node) string { return n.HTTP })
}

func checkPeer(ctx context.Context, n config.Node) kafkasync.Finding {
	conn, err := (&net.Dialer{}).DialContext(ctx, "tcp", n.Raft)
	if err == nil {
		err = conn.Close()
	}
	if err != nil {
		return finding.Warning(finding.Peers,
			fmt.Sprintf("node %s is unreachable at %s: %v", n.ID, n.Raft, err),
			"a new cluster forms only when all of its nodes can reach each other",
			"start the node; or, if the node is running, allow connections from this machine")
	}
	return finding.OK(finding.Peers, fmt.Sprintf("node %s is reachable at %s", n.ID, n.Raft))
}
