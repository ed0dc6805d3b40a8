package database

import (
	"context"
	"fmt"
	"net"
	"os/exec"
)

// Backlog is a number of transactions, each of which updates the next products. After the last
// product, they begin again with the first.
type Backlog struct {
	Transactions int
	Size         int // rows of a transaction
	Products     int // at least Size
}

// Changes returns the number of updated rows.
func (b Backlog) Changes() int { return b.Transactions * b.Size }

// update returns the statement of transaction i, which counts from 0.
func (b Backlog) update() string {
	before := fmt.Sprintf("(i %% %d) * %d", b.Products/b.Size, b.Size)
	return fmt.Sprintf("%s WHERE id BETWEEN %[2]s + 1 AND %[2]s + %[3]d", UpdateProducts, before, b.Size)
}

// WriteBacklog implements Server.
func (p *Postgres) WriteBacklog(ctx context.Context, b Backlog) error {
	// The loop gets a generic plan, to which the range of IDs does not look narrow.
	const loop = "DO $$ BEGIN FOR i IN 0..%d LOOP %s; COMMIT; END LOOP; END $$"
	return p.Exec(ctx, "SET enable_seqscan = off", fmt.Sprintf(loop, b.Transactions-1, b.update()), "RESET enable_seqscan")
}

// WriteBacklog implements Server.
func (m *MySQL) WriteBacklog(ctx context.Context, b Backlog) error {
	const procedure = `
		CREATE PROCEDURE backlog()
		BEGIN
			DECLARE i INT DEFAULT 0;
			WHILE i < %d DO
				%s;
				SET i = i + 1;
			END WHILE;
		END`
	return m.Exec(ctx, fmt.Sprintf(procedure, b.Transactions, b.update()), "CALL backlog()", "DROP PROCEDURE backlog")
}

// NewBinlogReader begins a new binlog file. It returns the command with which the server's own
// reader fetches that file and all later ones, without printing their rows.
func (m *MySQL) NewBinlogReader(ctx context.Context) (name string, _ *exec.Cmd, _ error) {
	if err := m.VacuumOrRotateLog(ctx); err != nil {
		return "", nil, err
	}
	files, err := m.Server.Query(ctx, "", "SHOW BINARY LOGS")
	if err != nil {
		return "", nil, err
	}

	name = map[string]string{"mysql": "mysqlbinlog", "mariadb": "mariadb-binlog"}[m.Server.Flavour()]
	host, port, _ := net.SplitHostPort(m.Server.Addr())
	cmd, err := m.Server.Command(ctx, name, "--no-defaults", "--read-from-remote-server", "--to-last-log",
		"--host="+host, "--port="+port, "--user=root", "--base64-output=decode-rows", files[len(files)-1][0])
	return name, cmd, err
}
