package e2e_test

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// checkRemoveAndAdd removes the leader from the cluster, and adds it again as a new member.
func (c *testCluster) checkRemoveAndAdd(t testing.TB) {
	t.Helper()
	removed := c.leader(t)

	remove := []string{"member", "remove", removed}
	out, _, code := c.anyNode().command(t, remove...)
	problem := missingText("member remove", oneLine(out), "Node "+removed+" will be removed from the cluster",
		"The node is the leader, and will transfer leadership first", "Nothing was changed")
	if code != 1 || problem != "" {
		t.Errorf("without --yes: got exit status %d, want 1; %s", code, problem)
	}

	out, errs, code := c.anyNode(removed).command(t, append(remove, "--yes")...)
	problem = missingText("member remove", oneLine(out), "Node "+removed+" was removed from the cluster")
	if code != 0 || problem != "" {
		t.Fatalf("got exit status %d and %s, want 0; %s", code, errs, problem)
	}

	gone := c.nodes[removed]
	if code := gone.exit(t); code != 1 || !strings.Contains(gone.Log(), "it was removed") {
		t.Errorf("node %s: got exit status %d, want 1 and a log line about the removal", removed, code)
	}
	delete(c.nodes, removed)

	leader := c.leader(t)
	before, err := c.sandboxes[leader].status(t.Context())
	if err != nil || len(before.Cluster.Nodes) != 2 {
		t.Errorf("got the nodes %+v (%v), want two", before.Cluster.Nodes, err)
	}

	out, errs, code = c.anyNode().command(t, "member", "add", removed, c.raft[removed], "--yes")
	problem = missingText("member add", oneLine(out),
		"Node "+removed+" was added to the cluster with the Raft address "+c.raft[removed])
	if code != 0 || problem != "" {
		t.Fatalf("got exit status %d and %s, want 0; %s", code, errs, problem)
	}

	if out, _, _ := c.anyNode().command(t, "status"); !strings.Contains(out, "awaited") {
		t.Errorf("got %s, want node %s to be awaited", out, removed)
	}

	if err := os.RemoveAll(filepath.Join(c.sandboxes[removed].dir, "data")); err != nil {
		t.Fatal(err)
	}
	out, _, code = c.sandboxes[removed].command(t, "check")
	problem = missingText("check", oneLine(out), "slot kafkasync_rolling belongs to the cluster")
	if code != 0 || problem != "" {
		t.Errorf("check on the machine of an emptied node: got exit status %d, want 0; %s", code, problem)
	}

	c.start(t, removed)
	c.awaitHealthy(t)
}

// runCheck runs the check command next to a running node.
func (c *testCluster) runCheck(t testing.TB) {
	t.Helper()
	out, _, code := c.anyNode().command(t, "check")
	problem := missingText("check", oneLine(out), "node a listens for its peers at ",
		"node b is reachable at ", "node c is reachable at ", "is signed by the CA in the config file")
	if code != 0 || problem != "" {
		t.Errorf("check: got exit status %d, want 0; %s", code, problem)
	}
}

// enableTLS gives all nodes the same self-signed certificate.
func (c *testCluster) enableTLS(t testing.TB, pipelines string) {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}

	template := &x509.Certificate{
		SerialNumber:          big.NewInt(1),
		IPAddresses:           []net.IP{net.IPv4(127, 0, 0, 1)},
		IsCA:                  true,
		BasicConstraintsValid: true,
		NotBefore:             time.Now().Add(-time.Hour),
		NotAfter:              time.Now().Add(time.Hour),
		KeyUsage:              x509.KeyUsageCertSign | x509.KeyUsageDigitalSignature,
		ExtKeyUsage:           []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}

	cert, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	private, err := x509.MarshalECPrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}

	dir := t.TempDir()
	certFile, keyFile := filepath.Join(dir, "node.pem"), filepath.Join(dir, "node.key")
	for file, block := range map[string]*pem.Block{
		certFile: {Type: "CERTIFICATE", Bytes: cert},
		keyFile:  {Type: "EC PRIVATE KEY", Bytes: private},
	} {
		if err := os.WriteFile(file, pem.EncodeToMemory(block), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	c.text = strings.Replace(c.text,
		"cluster:\n", fmt.Sprintf("cluster:\n  tls: {cert: %s, key: %s, ca: %[1]s}\n", certFile, keyFile), 1)
	for _, id := range nodeIDs {
		c.rewrite(t, id, pipelines)
	}
}
