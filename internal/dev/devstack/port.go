package devstack

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/url"
	"strconv"
	"strings"
	"syscall"
)

// The port range lies below the ephemeral ports. Otherwise an outgoing connection could take a
// server's port while the server restarts.
const (
	firstPort = 20000
	ports     = 10000
)

// FreeAddress returns an unused loopback address that no other caller gets, in any process, until
// this process exits.
func FreeAddress(ctx context.Context) (string, error) {
	port, err := findAndReservePort(ctx)
	return loopbackHostPort(port), err
}

// findAndReservePort returns a port on which no process listens, and reserves it so that no other
// test process picks it. An unrelated program may still take the port before the server does, in
// which case startWithFreePort retries.
func findAndReservePort(ctx context.Context) (int, error) {
	var listener net.ListenConfig
	var err error
	for range 100 {
		port := firstPort + rand.IntN(ports)
		if err = reservePort(port); err != nil {
			continue
		}
		var l net.Listener

		if l, err = listener.Listen(ctx, "tcp", loopbackHostPort(port)); err != nil {
			continue
		}
		if err := l.Close(); err != nil {
			return 0, fmt.Errorf("freeing port %d: %w", port, err)
		}
		return port, nil
	}
	return 0, fmt.Errorf("finding a free port in 100 tries: %w", err)
}

// reservePort reserves a port until this process exits. Otherwise a test could stop its server,
// another test could find the port free and take it, and the first server could not restart. The
// claim is a UDP socket with the same port number, which is never closed: it does not block a TCP
// listener, only one process can hold it, and the kernel frees it however the process exits.
func reservePort(port int) error {
	syscall.ForkLock.RLock() // a child forked before CloseOnExec would inherit the socket
	socket, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_DGRAM, 0)
	if err == nil {
		syscall.CloseOnExec(socket)
	}
	syscall.ForkLock.RUnlock()
	if err != nil {
		return fmt.Errorf("opening a socket: %w", err)
	}

	if err := syscall.Bind(socket, &syscall.SockaddrInet4{Port: port, Addr: [4]byte{127, 0, 0, 1}}); err != nil {
		return errors.Join(fmt.Errorf("claiming port %d: %w", port, err), syscall.Close(socket))
	}
	return nil
}

func loopbackHostPort(port int) string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(port)) }

// startWithFreePort calls start with a free port, and with another one if a process took that port
// meanwhile.
func startWithFreePort(ctx context.Context, start func(port int) error) error {
	return startWithFreePorts(ctx, 1, func(ports []int) error { return start(ports[0]) })
}

// startWithFreePorts calls start with n free ports, and retries with others if a process took one
// first. It looks for "address already in use" in the error, which contains the server's log. The
// match ignores case, because Postgres, Java and Go capitalize the message differently.
func startWithFreePorts(ctx context.Context, n int, start func(ports []int) error) error {
	for try := 1; ; try++ {
		ports := make([]int, n)
		for i := range ports {
			var err error
			if ports[i], err = findAndReservePort(ctx); err != nil {
				return err
			}
		}

		err := start(ports)
		if err == nil || try == 3 || !strings.Contains(strings.ToLower(err.Error()), "address already in use") {
			return err
		}
	}
}

func databaseURL(scheme, user, password, address, database string) string {
	u := url.URL{Scheme: scheme, User: url.User(user), Host: address, Path: "/" + database}
	if password != "" {
		u.User = url.UserPassword(user, password)
	}
	return u.String()
}
