package e2e_test

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
)

// bridgedLAN connects the test to hosts, each of which is a network namespace. Proxies
// cannot partition a cluster whose members tell each other their addresses. The kernel removes the
// namespaces and their interfaces when the test process ends.
type bridgedLAN struct {
	t      testing.TB
	prefix string // of its /24, with the final dot
	bridge *lanHost
	hosts  []*lanHost
}

// lanHost is a machine in a bridgedLAN.
type lanHost struct {
	name, ip, dir string
	pid           string // of the process that keeps its namespace
}

func newLAN(t testing.TB) *bridgedLAN {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Fatal("creating network namespaces needs root")
	}
	devtest.InstallComponents(t, devstack.ComponentIPRoute)

	l := &bridgedLAN{t: t, prefix: unusedSubnet(t), bridge: newLANHost(t, "bridge", "")}
	l.bridge.configure(t, "link add name br0 up type bridge")
	link := "kstest" + l.bridge.pid
	l.bridge.configure(t, fmt.Sprintf("link add name test up master br0 type veth peer name %s netns %d",
		link, os.Getpid()))
	runIP(t, exec.CommandContext(t.Context(), "ip", "-batch", "-"),
		fmt.Sprintf("addr add %s1/24 dev %s", l.prefix, link), "link set "+link+" up")
	return l
}

// unusedSubnet returns a private /24 that overlaps no network of this machine.
func unusedSubnet(t testing.TB) string {
	t.Helper()
	used, err := net.InterfaceAddrs()
	if err != nil {
		t.Fatal(err)
	}

	for range 100 {
		prefix := fmt.Sprintf("10.%d.%d.", 200+rand.IntN(50), rand.IntN(256))
		overlaps := func(a net.Addr) bool {
			network, ok := a.(*net.IPNet)
			return ok && network.Contains(net.ParseIP(prefix+"1")) || strings.HasPrefix(a.String(), prefix)
		}
		if !slices.ContainsFunc(used, overlaps) {
			return prefix
		}
	}
	t.Fatalf("found no unused subnet beside %v", used)
	return ""
}

func newLANHost(t testing.TB, name, ip string) *lanHost {
	t.Helper()
	ctx := context.WithoutCancel(t.Context()) // the network must outlast its clients
	keeper := launch(t, "the namespace of "+name,
		exec.CommandContext(ctx, "unshare", "--net", "sh", "-c", "echo ready; exec sleep infinity"))
	eventually(t, time.Minute, func() string { return missingText("the output of unshare", keeper.Log(), "ready") })
	return &lanHost{name: name, ip: ip, dir: t.TempDir(), pid: strconv.Itoa(keeper.PID())}
}

// add connects a new host.
func (l *bridgedLAN) add(name string) *lanHost {
	l.t.Helper()
	h := newLANHost(l.t, name, l.prefix+strconv.Itoa(11+len(l.hosts)))
	l.hosts = append(l.hosts, h)
	l.bridge.configure(l.t, fmt.Sprintf("link add name %s up master br0 type veth peer name eth0 netns %s",
		name, h.pid))
	h.configure(l.t, "addr add "+h.ip+"/24 dev eth0", "link set eth0 up", "link set lo up")
	return h
}

// isolate silently drops all packets between a host and its peers, by sending them to a MAC address
// that nobody has. The test and the kafkasync nodes still reach all of them.
func (l *bridgedLAN) isolate(h *lanHost, peers []*lanHost) (heal func()) {
	l.t.Helper()
	both := func(format string) {
		for _, peer := range peers {
			if peer != h {
				h.configure(l.t, fmt.Sprintf(format, peer.ip))
				peer.configure(l.t, fmt.Sprintf(format, h.ip))
			}
		}
	}
	both("neigh replace %s dev eth0 lladdr 02:00:00:00:00:01 nud permanent")
	return func() { both("neigh del %s dev eth0") }
}

// configure runs commands of ip(8) on the host.
func (h *lanHost) configure(t testing.TB, commands ...string) {
	t.Helper()
	runIP(t, exec.CommandContext(t.Context(), "nsenter", "--target", h.pid, "--net", "ip", "-batch", "-"), commands...)
}

func runIP(t testing.TB, ip *exec.Cmd, commands ...string) {
	t.Helper()
	ip.Stdin = strings.NewReader(strings.Join(commands, "\n") + "\n")
	if out, err := ip.CombinedOutput(); err != nil {
		t.Fatalf("ip %q: %v: %s", commands, err, out)
	}
}

// start runs a program on the host, in a PID namespace of its own. Killing it kills all its
// descendants, as a power failure would. Postgres and rsync refuse to work as root, so the program
// sees itself as nobody, but it can still read root's files.
func (h *lanHost) start(t testing.TB, line ...string) process {
	t.Helper()
	cmd := exec.CommandContext(context.WithoutCancel(t.Context()), "nsenter", slices.Concat([]string{
		"--target", h.pid, "--net",
		"unshare", "--pid", "--ipc", "--mount-proc", "--kill-child",
		"sh", "-c", `"$@"; exit`, "init", // reaps orphans
		"unshare", "--map-user=nobody", "--map-group=nogroup",
	}, line)...)
	cmd.Dir = h.dir
	return launch(t, "host "+h.name, cmd)
}

// awaitOff waits until only the keeper of the host's namespace is left. The processes of a killed
// program end a little after it, and hold their ports and locks until then.
func (h *lanHost) awaitOff(t testing.TB) {
	t.Helper()

	own, err := os.Readlink("/proc/" + h.pid + "/ns/net")
	if err != nil {
		t.Fatal(err)
	}

	devtest.Until(t, time.Minute, "the processes of host "+h.name+" have ended", func() bool {
		all, _ := filepath.Glob("/proc/[0-9]*/ns/net") // the pattern is valid
		return len(slices.DeleteFunc(all, func(path string) bool {
			namespace, _ := os.Readlink(path) // the process may have exited
			return namespace != own
		})) == 1
	})
}

// write creates a file on the host, and returns its path.
func (h *lanHost) write(t testing.TB, name, text string) string {
	t.Helper()
	path := filepath.Join(h.dir, name)
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// forward makes a server on the loopback interface appear at an address of the host.
func (h *lanHost) forward(t *testing.T, address, server string) {
	t.Helper()
	// The thread must return to our namespace, and not end: Pdeathsig would kill what it has
	// started.
	enter := func(pid string) {
		namespace, err := os.Open("/proc/" + pid + "/ns/net")
		must(t, err)
		defer namespace.Close()
		must(t, unix.Setns(int(namespace.Fd()), unix.CLONE_NEWNET))
	}

	runtime.LockOSThread()
	enter(h.pid)
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", address)
	enter(strconv.Itoa(os.Getppid()))
	runtime.UnlockOSThread()
	must(t, err)

	t.Cleanup(func() { noError(t, listener.Close()) })
	go func() {
		for client, err := listener.Accept(); err == nil; client, err = listener.Accept() {
			go relay(t.Context(), client, server)
		}
	}()
}

func relay(ctx context.Context, client net.Conn, server string) {
	defer client.Close()
	upstream, err := new(net.Dialer).DialContext(ctx, "tcp", server)
	if err != nil {
		return
	}
	defer upstream.Close()
	defer context.AfterFunc(ctx, func() { upstream.Close() })()
	go func() {
		_, _ = io.Copy(upstream, client) // the server sees any error as the end of its input
		_ = upstream.(*net.TCPConn).CloseWrite()
	}()
	_, _ = io.Copy(client, upstream) // likewise for the client
}
