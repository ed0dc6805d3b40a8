package e2e_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devaws"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// rds is a database behind a stand-in for RDS.
type rds struct {
	source, url, table string
	exec               func(sql string)
}

func postgresOnRDS(t *testing.T, account *devaws.Account) rds {
	server := devtest.Postgres(t)
	direct := devtest.DatabaseOnPostgres(t, server)
	url := strings.Replace(direct, server.Addr(), account.StartRDSPostgresProxy(t, server.Addr()), 1) +
		"?sslmode=require"
	return rds{"postgres", url, "public.products", func(sql string) { execute(t, direct, sql) }}
}

func mysqlOnRDS(get func(testing.TB) *devstack.MySQL) func(*testing.T, *devaws.Account) rds {
	return func(t *testing.T, account *devaws.Account) rds {
		server := get(t)
		database := devtest.DatabaseOnMySQL(t, server)
		url := "mysql://root@" + account.StartRDSMySQLProxy(t, server.Addr()) + "/?tls=required"
		return rds{server.Flavour(), url, database + ".products", func(sql string) {
			executeMySQL(t, server, database, sql)
		}}
	}
}

// The node, its delayer, a store and the commands reach the database and Kafka only through
// stand-ins that verify IAM tokens.
func TestIAM_AuthenticatesEveryConnection(t *testing.T) {
	tier.Set(t, tier.Postgres)
	t.Parallel()

	for name, open := range map[string]func(*testing.T, *devaws.Account) rds{
		"Postgres": postgresOnRDS, "MySQL": mysqlOnRDS(devtest.MySQL), "MariaDB": mysqlOnRDS(devtest.MariaDB),
	} {
		t.Run(name, func(t *testing.T) {
			// about to expire, so each connection needs new credentials
			account := devaws.NewAccount(t, 4*time.Minute)
			db := open(t, account)
			cache := devtest.Redis(t)
			db.exec("CREATE TABLE products (id BIGINT PRIMARY KEY); INSERT INTO products VALUES (1)")

			cluster, err := kfake.NewCluster(kfake.NumBrokers(1))
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(cluster.Close)
			devaws.RequireOAuthBearerTokens(cluster, account.VerifyKafkaToken)

			pipeline := fmt.Sprint("iam", lastID.Add(1))
			prefix := devtest.Topic(t) + ":"
			s := newSandbox(t, plainBuild, "", "")
			s.env = account.Env()
			configure := func(region string) {
				s.write(t, fmt.Sprintf(`name: %[1]s
data_dir: data
http: {listen: %[2]q, token: `+operatorToken+`}
kafka: {brokers: [%[3]s], aws_iam_region: %[4]s, config: {security.protocol: SASL_PLAINTEXT}, topics: {partitions: 1}}
pipelines:
- name: %[5]s
  source: {%[6]s: {url: %[7]q, aws_iam_region: %[8]s}}
  tables: [{match: %[9]s, topic: products, delay: 1s}]
stores:
- {name: cache, table: %[9]s, redis: {url: %[10]q, prefix: %[11]q}}
`, s.name, s.http, cluster.ListenAddrs()[0], devaws.Region,
					pipeline, db.source, db.url, region, db.table, cache.URL(), prefix))
			}

			configure("us-east-1")
			if out, _, code := s.command(t, "check"); code != 1 || !strings.Contains(out, "rejects the IAM token") {
				t.Errorf("check with the wrong region: got exit status %d and\n%s\nwant 1 and a rejected token",
					code, out)
			}

			configure(devaws.Region)
			s.start(t)
			s.awaitFollowing(t)

			account.DropDatabaseConnections()
			db.exec("INSERT INTO products VALUES (2)")

			client := goredis.NewClient(&goredis.Options{Addr: cache.Addr()})
			defer client.Close()
			eventually(t, 2*time.Minute, func() string {
				sleep(t, 200*time.Millisecond)
				if n, err := client.Exists(t.Context(), prefix+"1", prefix+"2").Result(); n != 2 {
					return fmt.Sprintf("got %d documents, %v, want 2; refused: %v", n, err, account.SignatureErrors())
				}
				all := fmt.Sprint(cluster.PartitionInfo("products", 0).HighWatermark)
				consumed := s.mustRun(t, "consume", "products", "--from-beginning", "--json", "--limit", all)
				return missingText("consume", consumed, `"delayed":`)
			})

			// the delayer commits its offset only after it has published the message
			eventually(t, time.Minute, func() string {
				out, errs, code := s.command(t, "consumer", "lag", s.name+"-delayer-1000")
				if code != 0 {
					return errs
				}
				return missingText("consumer lag", out, "products")
			})

			s.mustRun(t, "check")
		})
	}
}
