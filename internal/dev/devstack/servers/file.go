package main

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"text/template"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
)

// mark is the first line of a generated config file. Only a file that has it is overwritten.
const mark = "# Written by `make servers`, which writes it anew each time; delete this line to keep the file.\n"

// configText is the template of the kafkasync config file for the development servers. It puts
// data_dir inside the Kafka server's directory, so that the saved WAL or binlog positions are
// deleted with the servers. A position left over from an earlier database would stop the pipeline.
const configText = mark + `name: kafkasync
data_dir: {{.Data}}

http:
  listen: {{.Listen}}
  token: {{.Token}}   # for commands that change something, such as backfill start

kafka:
  brokers: [{{.Brokers}}]

pipelines:
  - name: shop
    source:
      {{.Source}}
    tables:
      - match: {{.Match}}
`

// checkOverwritable returns an error if the file exists and this program has not written it.
func checkOverwritable(file string) error {
	text, err := os.ReadFile(file)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return fmt.Errorf("looking at what is there: %w", err)
	case !bytes.HasPrefix(text, []byte(mark)):
		return fmt.Errorf("%s is there and was not written by this program: move it away, or choose another folder with -dir", file)
	default:
		return nil
	}
}

func writeConfig(file, listen string, db *database, kafka *devstack.Kafka) error {
	var text bytes.Buffer
	err := template.Must(template.New("config").Parse(configText)).Execute(&text, map[string]string{
		"Data":    filepath.Join(kafka.Dir(), "kafkasync"),
		"Listen":  listen,
		"Token":   rand.Text(),
		"Brokers": kafka.Brokers(),
		"Source":  db.source,
		"Match":   db.match,
	})
	if err != nil {
		return fmt.Errorf("writing the configuration: %w", err)
	}

	if err := os.WriteFile(file, text.Bytes(), 0o600); err != nil {
		return fmt.Errorf("writing the configuration: %w", err)
	}
	return nil
}

// writeExports writes the file with the shell commands that export the servers' addresses.
func writeExports(file, exports string) error {
	if err := os.WriteFile(file, []byte(mark+exports), 0o600); err != nil {
		return fmt.Errorf("writing the addresses: %w", err)
	}
	return nil
}

// The port range to try for http.listen. It starts at the default port, as in the documentation.
const (
	firstHTTPPort = 7480
	httpPorts     = 100
)

// findFreeHTTPAddress returns a free address for the http.listen setting of the generated config
// file. Another kafkasync process may already be using the default address.
func findFreeHTTPAddress(ctx context.Context) (string, error) {
	var listener net.ListenConfig
	var last error
	for port := firstHTTPPort; port < firstHTTPPort+httpPorts; port++ {
		address := net.JoinHostPort("127.0.0.1", strconv.Itoa(port))
		l, err := listener.Listen(ctx, "tcp", address)
		if err != nil {
			last = err
			continue
		}

		if err := l.Close(); err != nil {
			return "", fmt.Errorf("freeing %s: %w", address, err)
		}
		return address, nil
	}
	return "", fmt.Errorf("looking for a free address for http.listen: %w", last)
}
