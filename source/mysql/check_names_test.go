package mysql_test

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/lib/quote/quotetest"
	"github.com/kafkasync/kafkasync/source"
)

func TestCheck_FixesWithHostileNamesCanBePasted(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		p := newCheckTarget(t, server)
		plain := func(name string) string { return "`" + strings.ReplaceAll(name, "`", "``") + "`" }

		schema := []string{"CREATE TABLE canary (id INT PRIMARY KEY);"}
		for _, name := range quotetest.Names() {
			table := plain("old" + name)
			schema = append(schema, fmt.Sprintf("CREATE TABLE %s (%s INT PRIMARY KEY) ENGINE = MyISAM;", table, plain(name)))
			p.rules.payload[source.FullName(p.database, "old"+name)] = nil
		}
		p.execAsRoot(t, strings.Join(schema, ""))

		if got, want := len(p.problems(t)), len(quotetest.Names()); got < want {
			t.Fatalf("got %d problems, want at least one for each of the %d tables", got, want)
		}

		// One fix uncovers the next problem.
		for range 3 {
			var script strings.Builder
			for _, f := range p.problems(t) {
				if f.ID != "M31" { // the XA transaction of another test
					script.WriteString(f.Fix + "\n")
				}
			}
			p.paste(t, script.String())
		}

		p.wantNoProblem(t)
		p.paste(t, "SELECT * FROM canary;")
	})
}

// paste runs SQL as root in the server's own client, like an operator.
func (ct *checkTarget) paste(t *testing.T, sql string) {
	t.Helper()
	client, err := ct.server.ClientCommandLine(ct.database)
	if err != nil {
		t.Fatal(err)
	}

	cmd := exec.CommandContext(t.Context(), client[0], append(client[1:], "--default-character-set=utf8mb4")...)
	cmd.Dir = t.TempDir()
	cmd.Stdin = strings.NewReader(sql)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("pasting %s: %v\n%s", sql, err, out)
	}
}
