package deploy_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
)

// network is a bridge with a network namespace for each host, as Docker creates for a compose file.
// It has no route to this machine, so the deployment files can keep their ports.
type network struct {
	name  string            // of the bridge's namespace
	hosts map[string]string // the address of each name
}

// newNetwork returns a network of some hosts. servers maps a name and port that the hosts use, such
// as postgres:5432, to the address of a server on this machine.
func newNetwork(t *testing.T, servers map[string]string, hosts ...string) *network {
	t.Helper()
	devtest.InstallComponents(t, devstack.ComponentIPRoute)
	n := &network{name: uniqueName(t), hosts: map[string]string{"localhost": "127.0.0.1"}}
	createNamespace(t, n.name)
	run(t, "ip", "-n", n.name, "link", "add", "bridge", "up", "type", "bridge")
	run(t, "ip", "-n", n.name, "address", "add", "10.0.0.1/24", "dev", "bridge")

	for i, host := range hosts {
		namespace, port := n.namespaceOf(host), fmt.Sprint("port", i)
		n.hosts[host] = fmt.Sprint("10.0.0.", i+2)
		createNamespace(t, namespace)
		run(t, "ip", "-n", n.name, "link", "add", port, "master", "bridge", "up",
			"type", "veth", "peer", "eth0", "netns", namespace)
		run(t, "ip", "-n", namespace, "address", "add", n.hosts[host]+"/24", "dev", "eth0")
		run(t, "ip", "-n", namespace, "link", "set", "eth0", "up")

		for used, server := range servers {
			name, port, _ := strings.Cut(used, ":")
			n.hosts[name] = "127.0.0.1"
			go forward(t.Context(), listenIn(t, namespace, "127.0.0.1:"+port), server)
		}
	}
	return n
}

func (n *network) namespaceOf(host string) string { return n.name + "-" + host }

// hostsFile returns the text of /etc/hosts.
func (n *network) hostsFile() string {
	var text strings.Builder
	for name, address := range n.hosts {
		fmt.Fprintln(&text, address, name)
	}
	return text.String()
}

// getFromOutside requests a path of a host's status page, as through a published port.
func (n *network) getFromOutside(t *testing.T, host, path string) string {
	t.Helper()
	url := "http://" + n.hosts[host] + ":7480" + path
	said, _ := try(t, "ip", "netns", "exec", n.name, "curl", "-sSi", "--noproxy", "*", url)
	return said
}

func createNamespace(t *testing.T, name string) {
	t.Helper()
	run(t, "ip", "netns", "add", name)
	t.Cleanup(func() {
		cmd := exec.CommandContext(context.WithoutCancel(t.Context()), "ip", "netns", "delete", name)
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Errorf("deleting the namespace %s: %v\n%s", name, err, out)
		}
	})
	run(t, "ip", "-n", name, "link", "set", "lo", "up")
}

// listenIn listens in a network namespace until the test ends.
func listenIn(t *testing.T, namespace, address string) net.Listener {
	t.Helper()
	file, err := os.Open("/run/netns/" + namespace)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()

	var listener net.Listener
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread() // never unlocked, so that no other goroutine gets the thread
		if err = unix.Setns(int(file.Fd()), unix.CLONE_NEWNET); err == nil {
			listener, err = new(net.ListenConfig).Listen(t.Context(), "tcp", address)
		}
	}()
	<-done
	if err != nil {
		t.Fatalf("listening in the namespace %s: %v", namespace, err)
	}

	t.Cleanup(func() { _ = listener.Close() })
	return listener
}

// forward connects each client to a server, until the listener is closed.
func forward(ctx context.Context, listener net.Listener, address string) {
	pass := func(to, from net.Conn) {
		defer to.Close()
		_, _ = io.Copy(to, from) // either side may hang up
	}

	for {
		client, err := listener.Accept()
		if err != nil {
			return
		}
		server, err := new(net.Dialer).DialContext(ctx, "tcp", address)
		if err != nil {
			client.Close()
			continue
		}

		go pass(client, server)
		go pass(server, client)
	}
}
