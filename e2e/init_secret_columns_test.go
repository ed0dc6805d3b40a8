package e2e_test

import (
	"encoding/json"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

func TestStoreWithoutQuery_CopiesNoPasswordHash(t *testing.T) {
	tier.Set(t, tier.Delivery)
	t.Parallel()

	const schema = `CREATE TABLE users (id int PRIMARY KEY, "Full ${name}" text, password_digest text, tokens int);
		INSERT INTO users VALUES (1, 'admin', 'bcrypt', 7)`

	onMySQL := func(t *testing.T, server *devstack.MySQL) string {
		name := devtest.DatabaseOnMySQL(t, server)
		executeMySQL(t, server, name, strings.ReplaceAll(schema, `"`, "`"))
		return "mysql://root@" + server.Addr() + "/" + name
	}

	for name, create := range map[string]func(*testing.T) (url string){
		"postgres": func(t *testing.T) string {
			url := devtest.Database(t)
			execute(t, url, schema)
			return url
		},
		"mysql":   func(t *testing.T) string { return onMySQL(t, devtest.MySQL(t)) },
		"mariadb": func(t *testing.T) string { return onMySQL(t, devtest.MariaDB(t)) },
	} {
		t.Run(name, func(t *testing.T) {
			s := newInitSandbox(t, binary(t, raceBuild))
			search := searchIndex{devtest.OpenSearch(t).URL(), strings.ToLower(devtest.Topic(t))}
			s.mustRun(t, "init", "--store", "opensearch="+search.url, "--index", search.alias, "--table", "users",
				"--database", create(t), "--brokers", "embedded", "--listen", s.http)

			const problem = "columns that look like credentials: password_digest"
			output, _, code := s.command(t, "check")
			fix := regexp.MustCompile(`query: '.*`).FindString(output)
			if code != 1 || !strings.Contains(output, problem+"\n") || fix == "" {
				t.Fatalf("got exit status %d from check, want 1 and a query without the hash:\n%s", code, output)
			}
			if strings.Contains(output, "accepts the sample document") {
				t.Errorf("got a test write of the row, want none:\n%s", output)
			}

			s.start(t)
			eventually(t, time.Minute, func() string {
				status, _, _ := s.command(t, "status")
				return missingText("the status", status, problem)
			})

			// A store that only warned would have the same text, and no alias yet.
			var status api.Status
			output, _, _ = s.command(t, "status", "--json")
			must(t, json.Unmarshal([]byte(output), &status))
			if one := status.Stores[0]; one.State != api.StoreWaiting || !strings.Contains(one.Error, problem) {
				t.Fatalf("got the state %s and the error %q, want the store to wait for a query", one.State, one.Error)
			}
			if docs, _ := search.all(t.Context()); len(docs) > 0 {
				t.Fatalf("got the documents %v, want none before the store has a query", docs)
			}

			file, err := os.ReadFile(s.file)
			must(t, err)
			s.write(t, strings.Replace(string(file), "    opensearch:", "    "+fix+"\n    opensearch:", 1))
			s.mustRun(t, "reload")

			eventually(t, 2*time.Minute, func() string {
				docs, err := search.all(t.Context())
				return missingText("the index", fmt.Sprint(docs, err), "map[1:map[Full ${name}:admin id:1 tokens:7]]")
			})
		})
	}
}
