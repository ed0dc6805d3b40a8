package devstack

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
)

// RedisConfig holds the settings of a Redis.
type RedisConfig struct {
	TLS      bool     // accept only TLS, with a certificate for 127.0.0.1
	Cluster  bool     // run as the only node of a Redis Cluster, with no slots assigned
	Sentinel bool     // run as a Sentinel that monitors nothing
	Options  []string // arguments of redis-server, such as "--requirepass", "secret"
	Program  string   // the path of a compatible server to run instead, such as Valkey
}

// Redis is a Redis server. It writes its data to its directory only on SAVE.
type Redis struct {
	*serverInstance
	cfg  RedisConfig
	port int
	bus  int // the cluster bus port
}

// StartRedis starts a server and returns once it listens. ctx limits only the start; the server
// then runs until Close.
func StartRedis(ctx context.Context, cfg RedisConfig) (*Redis, error) {
	if cfg.Program == "" && !Installed(ComponentRedis) {
		return nil, errors.New("this machine has no Redis: devstack.Install was not called")
	}

	inst, err := newServerInstance(ctx, "Redis", "", "KILL")
	if err != nil {
		return nil, err
	}

	r := &Redis{serverInstance: inst, cfg: cfg}
	if cfg.TLS {
		err = r.configureTLS()
	}
	if err == nil {
		err = startWithFreePorts(ctx, 2, func(ports []int) error {
			r.port = ports[0]
			r.bus = ports[1]
			return r.Start(ctx)
		})
	}
	if err != nil {
		return nil, errors.Join(err, r.Close())
	}
	return r, nil
}

func (r *Redis) configureTLS() error {
	made, err := newCAAndServerCert("redis", []string{"127.0.0.1"})
	if err != nil {
		return err
	}

	write := func(name, text string) error { return os.WriteFile(filepath.Join(r.dir, name), []byte(text), 0o600) }
	return errors.Join(write(caCertFile, made.ca), write(certFile, made.cert), write(keyFile, made.key))
}

// Start starts the server again after Kill, on the same port and with the data of the last SAVE.
func (r *Redis) Start(ctx context.Context) error {
	listen := []string{"--port", strconv.Itoa(r.port)}
	if r.cfg.TLS {
		listen = []string{
			"--port", "0", "--tls-port", strconv.Itoa(r.port),
			"--tls-cert-file", certFile, "--tls-key-file", keyFile, "--tls-auth-clients", "no",
		}
	}

	line := append([]string{cmp.Or(r.cfg.Program, "redis-server"), "--bind", "127.0.0.1", "--dir", r.dir, "--save", ""}, listen...)
	if r.cfg.Cluster {
		line = append(line, "--cluster-enabled", "yes", "--cluster-port", strconv.Itoa(r.bus))
	}

	ready := "Ready to accept connections"
	if r.cfg.Sentinel { // needs a config file to keep its state in
		file := filepath.Join(r.dir, "sentinel.conf")
		if err := os.WriteFile(file, nil, 0o600); err != nil {
			return err
		}
		line = append([]string{line[0], file, "--sentinel"}, line[1:]...)
		ready = "Sentinel ID is"
	}

	proc, err := r.startProcess(command{line: append(line, r.cfg.Options...)})
	if err != nil {
		return err
	}
	return proc.awaitReady(ctx, func(context.Context) bool { return strings.Contains(r.Log(), ready) })
}

// Addr returns the server's address, 127.0.0.1:port; it stays the same after a restart.
func (r *Redis) Addr() string { return loopbackHostPort(r.port) }

// URL returns the address as a URL, without credentials.
func (r *Redis) URL() string {
	if r.cfg.TLS {
		return "rediss://" + r.Addr()
	}
	return "redis://" + r.Addr()
}

// CA returns the path of the CA certificate. The file exists only if the config has TLS.
func (r *Redis) CA() string { return filepath.Join(r.dir, caCertFile) }

// Kill ends the server with SIGKILL.
func (r *Redis) Kill() error { return r.stopProcess(syscall.SIGKILL) }

// Close kills the server and removes its directory.
func (r *Redis) Close() error { return r.close(syscall.SIGKILL) }
