package e2e_test

import (
	endian "encoding/binary"
	"errors"
	"fmt"
	"math"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
)

// chaosCluster is a cluster under load that is set up for fault injection. It has dedicated
// servers, each node has its own disk, and every connection of a node can be cut.
type chaosCluster struct {
	*testCluster

	t       testing.TB
	db      chaosDB
	load    *writerPool // writes to db
	kafka   *devstack.Kafka
	brokers string
	network *faultyNetwork
	disks   map[string]*disk // by node
	samples *watcher
	seen    *checkpointObserver
	frozen  map[string]*node
}

// newChaosCluster starts Kafka and writes the config files. It starts no node.
func newChaosCluster(t testing.TB, f buildVariant, db chaosDB) *chaosCluster {
	t.Helper()
	devtest.InstallComponents(t, devstack.ComponentKafka)
	a := &chaosCluster{
		t:       t,
		db:      db,
		load:    db.writers(),
		network: newFaultyNetwork(t),
		disks:   map[string]*disk{},
		frozen:  map[string]*node{},
	}

	fronts := a.startKafka(t)
	a.testCluster = newTestCluster(t, f, fmt.Sprintf("brokers: ['${KAFKA}']\ntopics: {partitions: %d}", partitions), "")
	for i, id := range nodeIDs {
		a.disks[id] = newDisk(t, a.sandboxes[id].dir)
		a.connect(t, id, fronts[i])
	}

	for _, id := range nodeIDs {
		a.writeConfigVersion(id, 0)
	}
	return a
}

// writeConfigVersion gives a node a version of the config file. Settings that differ between nodes
// come from the environment.
func (cc *chaosCluster) writeConfigVersion(id string, version int) {
	cc.t.Helper()
	cc.rewrite(cc.t, id, strings.Replace(cc.db.pipeline("${DATABASE}", version), "backfill: off", "backfill: gaps", 1))
}

// startKafka starts a broker that advertises one proxy address per node, and returns the addresses.
func (cc *chaosCluster) startKafka(t testing.TB) (fronts []string) {
	t.Helper()
	for range nodeIDs {
		fronts = append(fronts, devtest.FreeAddress(t))
	}

	var err error
	cc.kafka, err = devstack.StartKafka(t.Context(), devstack.KafkaConfig{
		Fronts: fronts,
		// A killed broker can rejoin only after the controller has expired its previous session.
		Settings: map[string]string{"broker.session.timeout.ms": "3000", "broker.heartbeat.interval.ms": "500"},
	})
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { noError(t, cc.kafka.Close()) })
	cc.brokers = cc.kafka.Brokers()
	return fronts
}

// connect puts a proxy in front of the node, and in front of each server that the node uses.
func (cc *chaosCluster) connect(t testing.TB, id, kafka string) {
	t.Helper()
	this := func(*net.TCPConn) string { return id }
	server := devtest.FreeAddress(t)
	cc.network.proxy(t, tcpProxy{address: server, server: cc.db.addr(), to: toDatabase, from: this})
	cc.network.proxy(t, tcpProxy{address: kafka, server: cc.kafka.BrokerAddrForProxy(kafka), to: toKafka, from: this})
	cc.sandboxes[id].env = append(cc.sandboxes[id].env, "DATABASE="+server, "KAFKA="+kafka)

	listens := cc.raft[id]
	reached := devtest.FreeAddress(t)
	cc.network.proxy(t, tcpProxy{address: reached, server: listens, to: id, from: func(c *net.TCPConn) string {
		return cc.dialingNode(t, c)
	}})
	cc.text = strings.Replace(cc.text, fmt.Sprintf("raft: %q", listens),
		fmt.Sprintf("raft: %q, raft_listen: %q", reached, listens), 1)
	cc.raft[id] = reached
}

// dialingNode returns the node that opened a connection, or "" for another program. All nodes
// connect from the same IP address, so it asks the kernel which process owns the peer socket.
func (cc *chaosCluster) dialingNode(t testing.TB, conn *net.TCPConn) string {
	inode, err := peerInode(conn)
	switch {
	case errors.Is(err, syscall.ENOENT): // already closed
		return ""
	case err != nil:
		t.Errorf("looking for the node that has opened a connection: %v", err)
		return ""
	}
	return cc.owner(fmt.Sprintf("socket:[%d]", inode))
}

// peerInode returns the inode of a local connection's peer socket, using sock_diag(7). Reading
// /proc/net/tcp instead would take a fifth of a core, because the kernel regenerates it each time.
func peerInode(conn *net.TCPConn) (inode uint32, err error) {
	const (
		byFamily = 20 // SOCK_DIAG_BY_FAMILY
		inDiag   = 4  // NETLINK_SOCK_DIAG
		header   = 16
		inodeAt  = header + 4 + 48 + 16
	)

	fd, err := syscall.Socket(syscall.AF_NETLINK, syscall.SOCK_DGRAM|syscall.SOCK_CLOEXEC, inDiag)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, syscall.Close(fd)) }()

	req := make([]byte, header+8+48)
	order := endian.NativeEndian
	order.PutUint32(req, uint32(len(req)))
	order.PutUint16(req[4:], byFamily)
	order.PutUint16(req[6:], syscall.NLM_F_REQUEST)
	req[header], req[header+1] = syscall.AF_INET, syscall.IPPROTO_TCP
	order.PutUint32(req[header+4:], math.MaxUint32) // match every socket state

	id := req[header+8:]
	client := conn.RemoteAddr().(*net.TCPAddr)
	here := conn.LocalAddr().(*net.TCPAddr)
	endian.BigEndian.PutUint16(id, uint16(client.Port))
	endian.BigEndian.PutUint16(id[2:], uint16(here.Port))
	copy(id[4:], client.IP.To4())
	copy(id[20:], here.IP.To4())
	order.PutUint64(id[40:], math.MaxUint64) // no cookie

	if err := syscall.Sendto(fd, req, 0, &syscall.SockaddrNetlink{Family: syscall.AF_NETLINK}); err != nil {
		return 0, err
	}

	answer := make([]byte, 4096)
	n, _, err := syscall.Recvfrom(fd, answer, 0)
	switch {
	case err != nil:
		return 0, err
	case n >= header+4 && order.Uint16(answer[4:]) == syscall.NLMSG_ERROR:
		return 0, syscall.Errno(-int32(order.Uint32(answer[header:])))
	case n < inodeAt+4:
		return 0, fmt.Errorf("got %d bytes about a connection, want %d", n, inodeAt+4)
	}

	return order.Uint32(answer[inodeAt:]), nil
}

// owner returns the node that has a socket open.
func (cc *chaosCluster) owner(socket string) string {
	for id, s := range cc.sandboxes {
		dir := fmt.Sprintf("/proc/%d/fd", s.pid.Load())
		files, _ := os.ReadDir(dir) // the process may have exited
		for _, f := range files {
			if to, err := os.Readlink(filepath.Join(dir, f.Name())); err == nil && to == socket {
				return id
			}
		}
	}
	return ""
}
