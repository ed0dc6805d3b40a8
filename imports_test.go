package kafkasync_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"path"
	"slices"
	"strings"
	"testing"
)

const module = "github.com/kafkasync/kafkasync"

// mayImport lists what each package may import besides the standard library: packages of this
// module by their directory ("." is the root), and other modules by their path, which allows all
// packages below it. All other imports are forbidden, and each package of the module needs a row.
// Tests may import anything.
//
// No package imports one that is listed below it in the table.
func mayImport() map[string][]string {
	const (
		kafka     = "github.com/confluentinc/confluent-kafka-go/v2"
		raft      = "github.com/hashicorp"
		pgx       = "github.com/jackc/pgx/v5"
		pglogrepl = "github.com/jackc/pglogrepl"
		embedded  = "github.com/twmb/franz-go"
		gomysql   = "github.com/go-mysql-org/go-mysql"
	)
	everyone := []string{
		".", "config", "source", "source/postgres", "source/mysql", "sink", "sink/kafka", "raftstate", "delayer", "consumer",
		"internal/datapath/route", "internal/datapath/pipeline", "internal/datapath/backfill", "internal/control/web", "internal/store/record", "internal/lib/histogram", "internal/lib/typo", "internal/lib/wait",
		"internal/datapath/schema", "internal/control/api", "internal/control/api/client", "internal/control/status/health", "internal/lib/human", "internal/control/database",
		"internal/control/status/diagnosis", "internal/store/condition",
	}
	return map[string][]string{
		// Glob patterns.
		"internal/lib/glob": nil,

		// The number of the format.
		"internal/lib/format": nil,

		// The functions on slices and times that the standard library lacks.
		"internal/lib/slicesx": nil,
		"internal/lib/timex":   nil,

		// The core types and interfaces.
		".":      nil,
		"source": {".", "internal/lib/glob", "internal/lib/slicesx", "internal/lib/timex"},
		"sink":   {"."},

		// Cancelable sleeps, and backoff for retries.
		"internal/lib/wait": {"."},

		// Waits until queries see transactions.
		"internal/lib/visibility": {"internal/lib/wait"},

		// Narrows a failure down to the items that cause it.
		"internal/lib/bisect": nil,

		// Keeps connections on the server that their address leads to.
		"internal/lib/redial": {".", "internal/lib/wait"},

		// AWS IAM authentication. No other package imports the SDK.
		"internal/lib/awsiam": {".", "github.com/aws/aws-sdk-go-v2"},

		// Limits on the rate and the size of requests.
		"internal/lib/pace": nil,

		// The findings of kafkasync check, and their ids.
		"internal/lib/finding": {"."},

		// Tells whether a file is locked.
		"internal/lib/flock": nil,

		// "Did you mean" suggestions.
		"internal/lib/typo": nil,

		// Client certificates of targets, and the causes of TLS errors.
		"internal/lib/tlsclient": {"internal/lib/renewed"},

		// HTTP proxies, and their failures.
		"internal/lib/proxy": {"."},

		// Translates the database URLs of other programs.
		"internal/lib/dburl": {"internal/lib/slicesx"},

		// Keeps a blocked log from blocking the program.
		"internal/lib/logqueue": nil,

		// How systemd runs a service.
		"internal/lib/systemd": nil,

		// Formats numbers, durations, lists and text for display.
		"internal/lib/human": nil,

		// Splits long texts into passages.
		"internal/lib/chunk": {"github.com/cespare/xxhash/v2", "github.com/clipperhouse/uax29/v2"},

		// Shared by the sources: preflight findings, and the mapping of errors to faults.
		"source/faults":   {"."},
		"source/findings": {".", "source/faults", "internal/lib/human", "internal/lib/typo"},

		// Shared by the sources: the stored definitions of tables, and what a change of one means.
		"source/definition": {"internal/lib/slicesx", "source"},

		// Shared by the sources: loading the documents of stores.
		"source/documents": {".", "internal/lib/visibility", "internal/lib/redial", "internal/lib/pace", "source", "internal/lib/wait", "source/faults", "source/sqltree"},

		// Traces a changed row to the documents that it affects, and the SQL parser for that.
		"source/sqltree": nil,
		"source/trace":   {"internal/lib/slicesx", "source", "source/documents", "source/faults", "source/sqltree"},

		// Runs one query for all tenants.
		"source/tenant": {".", "internal/lib/human", "internal/lib/slicesx", "internal/lib/wait", "source", "source/documents", "source/sqltree"},

		// Detects a dead TCP peer.
		"source/peer": nil,

		// Reads files that are replaced while the program runs.
		"internal/lib/renewed": nil,

		// Temporary files for data that does not fit in memory.
		"source/scratch": nil,

		// The replicated state of a store, and the reports of its processes.
		"internal/store/record":    {".", "internal/lib/human", "internal/lib/slicesx", "internal/store/condition", "source"},
		"internal/store/condition": {".", "internal/lib/human"},

		"internal/store/condition/conditiontest": {"internal/store/condition"},

		// The data path, independent of the database and of Kafka.
		"internal/datapath/route":    {"internal/lib/finding", "internal/lib/slicesx", ".", "source", "internal/lib/glob"},
		"internal/datapath/pipeline": {"internal/lib/slicesx", ".", "source", "sink", "internal/datapath/route", "internal/lib/histogram", "internal/lib/timex", "internal/lib/wait"},
		"internal/datapath/backfill": {"internal/lib/slicesx", ".", "internal/lib/pace", "internal/lib/human", "source", "internal/datapath/route", "internal/lib/wait", "internal/lib/timex", "source/tenant"},

		// Propagates changes in the tables of a store's query to the affected documents.
		"internal/datapath/dependency": {".", "internal/lib/human", "internal/lib/pace", "source", "internal/datapath/pipeline", "internal/datapath/route", "internal/lib/wait", "internal/lib/slicesx", "internal/lib/timex", "source/scratch", "source/tenant"},

		// The admin API: its JSON, the verdict on a status, the server and the client.
		"internal/control/api": {
			".", "internal/lib/histogram", "internal/lib/human", "internal/lib/slicesx", "internal/lib/timex", "internal/store/condition",
			"internal/store/record", "source",
		},
		"internal/control/status/diagnosis": {"internal/control/api", "internal/lib/human", "internal/store/condition", "internal/store/record", "internal/store/targets"},
		"internal/control/status/health": {
			"internal/lib/slicesx", "internal/control/api", "internal/control/status/diagnosis", "internal/lib/glob", "internal/lib/timex", "internal/lib/human",
			"internal/store/condition", "internal/store/record",
		},
		"internal/control/api/client": {".", "internal/lib/redial", "config", "internal/control/api", "internal/lib/wait"},
		"internal/control/web":        {"internal/lib/slicesx", ".", "internal/control/api", "internal/control/status/diagnosis", "internal/control/status/health", "internal/lib/human", "internal/datapath/pipeline", "internal/store/record", "internal/store/targets", "internal/lib/histogram", "internal/lib/renewed", "github.com/prometheus"},

		// Schema-encoded values, and the schema registry client.
		"internal/datapath/schema": {"internal/lib/proxy", "internal/lib/slicesx", ".", "internal/lib/redial", "internal/lib/finding", "source", "internal/datapath/route", "github.com/twmb/franz-go/pkg/sr"},

		// The client for librdkafka.
		"internal/kafka/rdkafka": {".", "internal/lib/wait", kafka},

		// Injects errors into librdkafka, for tests.
		"internal/kafka/rdkafka/rdkafkatest": {"internal/kafka/rdkafka", kafka},

		// Reads a topic without a consumer group.
		"internal/kafka/tail": {"internal/lib/wait", ".", "internal/kafka/rdkafka", kafka},

		// Lets edits pass a backlog, for stores and the library.
		"internal/kafka/overtake": {"internal/lib/slicesx", ".", "internal/kafka/tail", "internal/lib/pace", "internal/lib/wait", "github.com/cespare/xxhash/v2"},

		// Consumer group code shared by consumer and delayer.
		"internal/kafka/group": {"internal/lib/slicesx", ".", "internal/kafka/rdkafka", "internal/lib/wait", kafka},

		// The interface through which consumer uses Kafka.
		"internal/kafka/group/broker": {".", "internal/kafka/group", "internal/kafka/tail"},

		// An in-memory Kafka for tests of consumer group members.
		"internal/kafka/group/grouptest": {".", "internal/kafka/group", "internal/kafka/rdkafka", kafka, "internal/lib/wait"},

		// Sets of GTIDs, the positions of MySQL and MariaDB.
		"internal/lib/gtid": {"internal/lib/slicesx"},

		// Histograms, for status and metrics.
		"internal/lib/histogram": nil,

		// The replicated state and its encoding: no Raft, no clock, no disk.
		"raftstate/internal/codec": nil,
		"raftstate/state":          {"internal/lib/slicesx", ".", "source", "raftstate/internal/codec"},

		// Decodes the Postgres logical replication messages.
		"source/postgres/pgoutput": {"internal/lib/slicesx", ".", "source", "source/scratch", pgx, pglogrepl},

		// The parts of the Postgres source.
		"source/postgres/server":    {".", "internal/lib/awsiam", "internal/lib/human", "internal/lib/redial", "internal/lib/renewed", "internal/lib/slicesx", "internal/lib/wait", "source", "source/documents", "source/faults", "source/findings", "source/peer", pgx, pglogrepl},
		"source/postgres/catalog":   {".", "internal/lib/slicesx", "source", "source/faults", "source/postgres/pgoutput", "source/postgres/server", pgx},
		"source/postgres/slot":      {".", "internal/lib/wait", "source", "source/faults", "source/postgres/server", pgx, pglogrepl},
		"source/postgres/backfill":  {".", "internal/lib/redial", "internal/lib/slicesx", "internal/lib/wait", "source", "source/faults", "source/findings", "source/postgres/catalog", "source/postgres/pgoutput", "source/postgres/server", pgx},
		"source/postgres/query":     {".", "internal/lib/slicesx", "source", "source/documents", "source/faults", "source/postgres/backfill", "source/postgres/catalog", "source/postgres/pgoutput", "source/postgres/server", "source/sqltree", "source/trace", pgx, pglogrepl},
		"source/postgres/migration": {"internal/lib/slicesx", "source", "source/definition", "source/postgres/catalog", "source/postgres/server", pgx, pglogrepl},
		"source/postgres/capture":   {"internal/lib/finding", "source/postgres/migration", ".", "internal/lib/slicesx", "source", "source/faults", "source/findings", "source/postgres/backfill", "source/postgres/catalog", "source/postgres/pgoutput", "source/postgres/server", pgx, pglogrepl},
		"source/postgres/check":     {"internal/lib/finding", ".", "internal/lib/human", "internal/lib/slicesx", "internal/lib/wait", "source", "source/faults", "source/findings", "source/postgres/backfill", "source/postgres/capture", "source/postgres/catalog", "source/postgres/server", "source/postgres/slot", pgx, pglogrepl},

		// Decodes the binlog of MySQL and MariaDB: events, statements, rows.
		"source/mysql/events": {"internal/lib/wait", "source/scratch", gomysql, "github.com/klauspost/compress/zstd", "golang.org/x/sys/unix"},
		"source/mysql/ddl":    {"internal/lib/slicesx", "source"},
		"source/mysql/rows":   {"internal/lib/slicesx", "source", "source/mysql/ddl", gomysql, "golang.org/x/text"},

		// The parts of the MySQL source.
		"source/mysql/shadow":    {"internal/lib/slicesx", "source", "source/mysql/ddl"},
		"source/mysql/binlog":    {"internal/lib/gtid", "internal/lib/timex", "source"},
		"source/mysql/server":    {".", "internal/lib/awsiam", "internal/lib/gtid", "internal/lib/human", "internal/lib/redial", "internal/lib/renewed", "internal/lib/slicesx", "internal/lib/wait", "source", "source/documents", "source/faults", "source/mysql/binlog", "source/peer", gomysql},
		"source/mysql/dump":      {".", "internal/lib/redial", "source", "source/mysql/binlog", "source/mysql/events", "source/mysql/server", gomysql},
		"source/mysql/catalog":   {".", "internal/lib/slicesx", "source", "source/faults", "source/mysql/binlog", "source/mysql/ddl", "source/mysql/rows", "source/mysql/server", "source/sqltree", gomysql},
		"source/mysql/migration": {"internal/lib/slicesx", "source", "source/definition", "source/mysql/binlog", "source/mysql/catalog", "source/mysql/ddl", "source/mysql/rows"},
		"source/mysql/backfill":  {".", "internal/lib/redial", "internal/lib/slicesx", "internal/lib/wait", "source", "source/faults", "source/mysql/catalog", "source/mysql/ddl", "source/mysql/rows", "source/mysql/server", gomysql},
		"source/mysql/query":     {".", "internal/lib/gtid", "internal/lib/redial", "internal/lib/slicesx", "source", "source/documents", "source/faults", "source/mysql/backfill", "source/mysql/binlog", "source/mysql/catalog", "source/mysql/rows", "source/mysql/server", "source/sqltree", "source/trace", gomysql},
		"source/mysql/capture":   {"internal/lib/slicesx", ".", "internal/lib/gtid", "internal/lib/slicesx", "source", "source/definition", "source/findings", "source/mysql/binlog", "source/mysql/catalog", "source/mysql/server"},
		"source/mysql/cascade":   {".", "internal/lib/slicesx", "internal/lib/wait", "source", "source/faults", "source/mysql/binlog", "source/mysql/capture", "source/mysql/catalog", "source/mysql/ddl", "source/mysql/rows", "source/mysql/server", gomysql},
		"source/mysql/resume":    {".", "internal/lib/gtid", "internal/lib/redial", "internal/lib/slicesx", "internal/lib/wait", "source", "source/faults", "source/mysql/binlog", "source/mysql/capture", "source/mysql/dump", "source/mysql/server"},
		"source/mysql/check":     {"internal/lib/slicesx", "internal/lib/finding", ".", "internal/lib/human", "source", "source/faults", "source/findings", "source/mysql/backfill", "source/mysql/binlog", "source/mysql/cascade", "source/mysql/catalog", "source/mysql/dump", "source/mysql/resume", "source/mysql/server"},

		// Adapters: one external system each. They never import each other.
		"source/postgres": {".", "internal/lib/redial", "internal/lib/wait", "internal/lib/timex", "internal/lib/slicesx", "source", "source/faults", "source/postgres/backfill", "source/postgres/capture", "source/postgres/catalog", "source/postgres/check", "source/postgres/pgoutput", "source/postgres/query", "source/postgres/server", "source/postgres/slot", pgx, pglogrepl},
		"source/mysql":    {".", "internal/lib/gtid", "internal/lib/redial", "internal/lib/slicesx", "internal/lib/wait", "internal/lib/timex", "source", "source/definition", "source/findings", "source/mysql/backfill", "source/mysql/binlog", "source/mysql/capture", "source/mysql/cascade", "source/mysql/catalog", "source/mysql/check", "source/mysql/ddl", "source/mysql/dump", "source/mysql/events", "source/mysql/migration", "source/mysql/query", "source/mysql/resume", "source/mysql/rows", "source/mysql/server", "source/mysql/shadow", gomysql},
		"sink/kafka/wide": {".", "internal/lib/proxy", "internal/kafka/rdkafka", kafka, embedded},
		"sink/kafka":      {".", "sink/kafka/wide", "internal/lib/slicesx", "internal/lib/human", "sink", "internal/kafka/rdkafka", "internal/lib/wait", "internal/lib/timex", "internal/lib/finding", kafka},
		"raftstate":       {".", "internal/lib/redial", "source", "raftstate/state", "raftstate/internal/codec", "internal/lib/glob", "internal/lib/wait", "internal/lib/slicesx", raft, "go.etcd.io/bbolt", "github.com/google/uuid"},

		// The delayer, which publishes messages again after their delay.
		"delayer": {"internal/lib/slicesx", ".", "sink", "internal/kafka/group", "internal/kafka/rdkafka", "internal/lib/histogram", "internal/lib/wait", "internal/lib/timex", kafka},

		// The library for consumers: no Raft, no database driver.
		"consumer":              {".", "internal/lib/proxy", "internal/kafka/group/broker", "internal/kafka/group", "internal/kafka/rdkafka", "internal/kafka/overtake", "internal/kafka/tail", "internal/lib/bisect", "internal/lib/visibility", "internal/lib/gtid", "internal/lib/human", "internal/lib/slicesx", "internal/lib/wait", "internal/lib/timex", kafka, "golang.org/x/text"},
		"consumer/metrics":      {"consumer", "github.com/prometheus"},
		"consumer/consumertest": {".", "consumer", "internal/kafka/group/broker", "internal/kafka/group", "internal/kafka/group/grouptest", "internal/kafka/rdkafka", "internal/kafka/tail", "internal/lib/wait"},

		// The contract between a store and its targets.
		"internal/store/target": {".", "internal/lib/human", "internal/lib/slicesx", "internal/store/record", "github.com/cespare/xxhash/v2"},

		// The parts of a store: writing, applying messages, comparing, and a fixture for their tests.
		"internal/store/write": {
			"internal/lib/slicesx", ".", "internal/datapath/route", "internal/lib/bisect", "internal/lib/pace", "internal/lib/wait",
			"internal/store/condition", "internal/store/record", "internal/store/target", "source", "source/tenant",
		},
		"internal/store/apply":   {".", "consumer", "internal/kafka/group", "internal/kafka/overtake", "internal/kafka/tail", "internal/lib/pace", "internal/lib/wait", "internal/store/record", "internal/store/target", "internal/store/write", "source", "internal/lib/slicesx", "source/tenant"},
		"internal/store/compare": {"internal/lib/slicesx", "internal/lib/pace", "internal/lib/wait", "internal/store/record", "internal/store/target", "internal/store/write", "source", "github.com/cespare/xxhash/v2", "source/tenant"},
		"internal/dev/memtest":   {".", "internal/lib/wait", "internal/store/record", "internal/store/target", "internal/store/write", "source"},

		// Keeps the documents of a store equal to a query, and the search engines that hold them.
		"internal/store/query": {".", "internal/lib/human", "internal/lib/finding", "source", "internal/datapath/dependency", "internal/datapath/route", "source/sqltree"},
		"internal/store": {
			".", "consumer", "internal/datapath/route", "internal/kafka/group", "internal/kafka/rdkafka",
			"internal/kafka/tail", "internal/lib/human", "internal/lib/pace", "internal/lib/redial", "internal/lib/slicesx",
			"internal/lib/wait", "internal/lib/finding", "internal/store/apply", "internal/store/compare", "internal/store/condition",
			"internal/store/record", "internal/store/target", "internal/store/write", "source", "source/tenant",
		},
		"internal/store/embedding":  {"internal/lib/slicesx", ".", "internal/lib/proxy", "internal/lib/redial", "internal/lib/tlsclient", "internal/lib/pace", "internal/lib/chunk", "internal/lib/human", "internal/lib/wait", "internal/lib/timex", "internal/store/target", "internal/store/record"},
		"internal/store/opensearch": {".", "internal/lib/slicesx", "internal/lib/proxy", "internal/lib/redial", "internal/lib/awsiam", "source", "internal/store/target", "internal/lib/tlsclient", "internal/lib/finding", "internal/lib/renewed"},

		// The other targets of a store, and the test suite that all must pass.
		"internal/store/redis":     {".", "internal/lib/redial", "internal/store/target", "github.com/redis/go-redis/v9", "internal/lib/tlsclient", "internal/lib/slicesx", "internal/lib/renewed"},
		"internal/store/redstream": {".", "internal/store/target", "internal/store/redis", "github.com/redis/go-redis/v9", "internal/lib/tlsclient"},
		"internal/store/webhook":   {".", "internal/lib/proxy", "internal/lib/redial", "internal/store/target", "internal/lib/tlsclient", "internal/lib/renewed"},
		"internal/store/pgtable":   {".", "internal/lib/redial", "internal/lib/slicesx", "source", "source/postgres/server", "source/postgres/pgoutput", "source/tenant", "internal/datapath/route", "internal/store/target", "github.com/cespare/xxhash/v2", pgx},
		"internal/store/storetest": {"internal/store/target", "internal/lib/slicesx"},

		// Copies the tables of the sources' type tests into Postgres targets.
		"internal/store/pgtable/pgtabletest": {".", "source", "internal/datapath/route", "internal/store/target", "internal/store/pgtable", pgx},

		// The table of all targets.
		"internal/store/targets": {"internal/lib/awsiam", "source", "source/postgres/server", "internal/store/target", "internal/store/opensearch", "internal/store/pgtable", "internal/store/redis", "internal/store/redstream", "internal/store/webhook", "internal/lib/dburl", "internal/lib/tlsclient"},

		// The test suites that every adapter must pass.
		"source/sourcetest": {"internal/lib/wait", "internal/lib/slicesx", ".", "source"},
		"sink/sinktest":     {".", "sink"},

		// An in-memory network, for tests in simulated time.
		"internal/dev/simnet": nil,

		// Builds packages with planted bugs, for mutation tests.
		"internal/dev/patch": nil,

		// Which tests a run selects.
		"internal/dev/tier": nil,

		// Finds processes in /proc.
		"internal/dev/proctree": {"github.com/prometheus/procfs"},

		// Freezes the processes of a test run.
		"internal/dev/stall": {"internal/lib/wait", "internal/lib/slicesx", "internal/dev/proctree", "github.com/prometheus/procfs"},

		// Hand-built Postgres logical replication messages.
		"source/postgres/internal/pgoutputtest": nil,

		// Databases and selectors for the tests of the Postgres source.
		"source/postgres/internal/pgtest": {"internal/dev/devstack/devtest", "source/postgres/server", pgx},

		// Columns of every MySQL and MariaDB type, for binlog and backfill tests.
		"source/mysql/internal/rowstest":   {"source"},
		"source/mysql/cascade/cascadetest": nil,

		// Compares a row's streamed messages with those from a backfill.
		"internal/datapath/route/routetest": {"source", "internal/datapath/route", "internal/datapath/schema"},

		// The control plane of a node.
		"internal/control/cluster":    {"internal/lib/slicesx", ".", "source", "raftstate", "internal/control/api", "internal/lib/human", "internal/lib/typo", "internal/lib/wait"},
		"internal/control/raftstore":  {"internal/lib/slicesx", ".", "source", "raftstate", "internal/control/api", "internal/datapath/backfill", "internal/control/cluster"},
		"internal/control/supervisor": {".", "internal/lib/redial", "internal/lib/slicesx", "source", "raftstate", "internal/control/api", "internal/datapath/backfill", "internal/control/raftstore", "internal/control/cluster", "internal/datapath/dependency", "internal/datapath/pipeline", "internal/datapath/route", "internal/lib/human", "internal/lib/typo", "internal/lib/wait"},
		"internal/control/delays":     {".", "delayer", "raftstate", "internal/control/api", "internal/lib/wait"},
		"internal/control/database": {
			".", "config", "internal/control/api", "internal/datapath/backfill", "internal/datapath/route",
			"internal/datapath/schema", "internal/lib/slicesx", "internal/lib/finding", "source", "source/mysql", "source/postgres",
			"source/sqltree", "source/tenant",
		},
		"internal/control/status": {"internal/lib/slicesx", ".", "source", "sink/kafka", "internal/kafka/group", "raftstate", "internal/control/api", "internal/datapath/backfill", "internal/control/raftstore", "internal/control/cluster", "internal/lib/human", "internal/datapath/pipeline", "internal/datapath/route", "internal/control/supervisor", "internal/lib/wait"},
		"internal/control/events": {
			"internal/lib/slicesx", "internal/control/api", "internal/control/cluster", "internal/control/status/diagnosis",
			"internal/control/status/health", "internal/lib/human", "internal/lib/wait", "internal/lib/timex", "internal/store/condition",
			"internal/store/record", "raftstate",
		},
		"internal/control/admin": {"internal/lib/slicesx", ".", "source", "raftstate", "internal/control/api", "internal/datapath/backfill", "internal/control/cluster", "internal/control/database", "internal/lib/human", "internal/datapath/pipeline", "internal/datapath/route", "internal/control/status", "internal/control/supervisor", "internal/lib/typo", "internal/lib/wait"},
		"internal/control/leader": {
			".", "config", "consumer", "internal/control/api", "internal/control/cluster",
			"internal/control/leader/catchup", "internal/control/leader/registry", "internal/control/leader/reporting",
			"internal/control/leader/staleness", "internal/control/supervisor", "internal/datapath/backfill",
			"internal/datapath/dependency", "internal/datapath/pipeline", "internal/datapath/route", "internal/kafka/group",
			"internal/lib/human", "internal/lib/typo", "internal/lib/wait", "internal/lib/slicesx", "internal/store/condition",
			"internal/store/record", "internal/store/targets", "raftstate", "sink/kafka", "source",
		},
		"internal/control/leader/registry": {
			".", "config", "internal/control/api", "internal/control/cluster", "internal/control/supervisor",
			"internal/datapath/backfill", "internal/datapath/dependency", "internal/lib/wait", "internal/lib/timex", "internal/store/record",
			"internal/store/targets", "source",
		},
		"internal/control/leader/staleness": {
			"internal/control/api", "internal/control/cluster", "internal/control/leader/registry",
			"internal/datapath/backfill", "internal/datapath/dependency", "internal/lib/wait", "internal/lib/timex", "internal/store/record",
			"sink/kafka", "source",
		},
		"internal/control/leader/reporting": {
			"config", "internal/control/api", "internal/control/leader/registry", "internal/control/leader/staleness",
			"internal/control/status/diagnosis", "internal/datapath/dependency", "internal/datapath/pipeline",
			"internal/lib/slicesx", "internal/store/condition", "internal/store/record", "source",
		},
		"internal/control/leader/catchup": {
			".", "internal/control/api", "internal/control/cluster", "internal/control/leader/registry",
			"internal/control/leader/reporting", "internal/control/supervisor", "internal/datapath/backfill",
			"internal/datapath/dependency", "internal/datapath/pipeline", "internal/lib/slicesx", "internal/lib/human", "internal/lib/redial",
			"internal/lib/typo", "internal/lib/wait", "internal/lib/timex", "internal/store/condition", "internal/store/record", "source",
		},
		"internal/control/leader/leadertest": {
			"internal/control/supervisor", "internal/datapath/backfill", "internal/control/raftstore",
			"internal/datapath/dependency", "internal/datapath/pipeline", "internal/dev/devstack/devtest", "raftstate",
		},

		// The configuration, the node that connects all parts, and the programs.
		"config":                {".", "internal/lib/slicesx", "internal/lib/awsiam", "source/mysql", "source/postgres", "source/postgres/server", "sink/kafka", "internal/datapath/route", "internal/datapath/schema", "source", "internal/lib/chunk", "internal/store/embedding", "internal/store/targets", "internal/lib/human", "internal/lib/typo", "github.com/goccy/go-yaml", "internal/lib/dburl", "internal/lib/renewed"},
		"internal/control/node": append(everyone, "internal/lib/slicesx", "internal/control/admin", "internal/control/raftstore", "internal/control/cluster", "internal/control/delays", "internal/control/events", "internal/datapath/dependency", "internal/control/status", "internal/control/leader", "internal/control/supervisor", "github.com/prometheus"),
		"internal/control/worker": {
			".", "config", "internal/control/api", "internal/control/api/client", "internal/control/database",
			"internal/datapath/route", "internal/lib/human", "internal/lib/wait", "internal/lib/finding", "internal/store",
			"internal/store/condition", "internal/store/embedding", "internal/store/query", "internal/store/record",
			"internal/store/target", "internal/store/targets", "internal/store/write", "source",
		},
		"internal/kafka/embedded":          {".", "internal/lib/pace", "internal/lib/wait", "internal/lib/flock", embedded},
		"internal/control/reload":          {".", "config", "internal/control/api", "internal/lib/wait", "internal/lib/slicesx"},
		"internal/control/setup":           {"delayer", "internal/lib/slicesx", "internal/lib/systemd", ".", "config", "source", "sink/kafka", "internal/control/api", "internal/control/api/client", "internal/control/database", "internal/datapath/dependency", "internal/lib/human", "internal/datapath/route", "internal/store/target", "internal/store/embedding", "internal/store/query", "internal/store/record", "internal/store/targets", "internal/control/worker", "internal/lib/typo", "internal/control/web", "internal/lib/dburl", "internal/lib/finding", "internal/lib/flock", "source/tenant"},
		"internal/dev/devstack":            {"internal/lib/wait", "internal/lib/slicesx", "internal/dev/proctree", pgx, gomysql, kafka, embedded},
		"internal/dev/devstack/devtest":    {"internal/dev/devstack", "internal/dev/tier", pgx, kafka, "github.com/prometheus/procfs"},
		"internal/dev/devstack/devaws":     {pgx, embedded, "internal/lib/timex"},
		"internal/dev/devstack/devfake":    {embedded},
		"internal/dev/devstack/devembed":   nil,
		"internal/dev/devstack/servers":    {"internal/dev/devstack"},
		"internal/dev/site":                {"internal/dev/devstack"},
		"internal/dev/demo":                {".", "internal/lib/human", "internal/lib/wait", "internal/lib/slicesx", "internal/dev/proctree", "internal/dev/devstack", "internal/kafka/tail", pgx, gomysql, embedded, "github.com/redis/go-redis/v9", "golang.org/x/term", "github.com/prometheus/procfs"},
		"cmd/kafkasync":                    append(everyone, "internal/lib/logqueue", "internal/lib/systemd", "internal/lib/slicesx", "internal/control/node", "internal/kafka/embedded", "internal/control/reload", "internal/control/setup", "internal/store/targets", "internal/control/worker", "internal/dev/demo", "internal/dev/devstack", "internal/kafka/tail", "internal/kafka/rdkafka", pgx, kafka, embedded, "github.com/spf13/cobra", "golang.org/x/sys/unix", "golang.org/x/term"),
		"deploy":                           nil,
		"internal/control/admin/admintest": {".", "config", "source", "source/sourcetest", "sink", "sink/sinktest", "raftstate", "internal/control/admin", "internal/control/api", "internal/datapath/backfill", "internal/control/raftstore", "internal/control/cluster", "internal/dev/devstack/devtest", "internal/datapath/pipeline", "internal/datapath/route", "internal/control/status", "internal/control/leader", "internal/control/supervisor"},
		"e2e":                              append(everyone, "internal/control/node", "internal/dev/devstack", "internal/kafka/tail", pgx, kafka, embedded),

		// The benchmarks: what they share, their parts, and the command.
		"bench/poll":     {"internal/lib/wait"},
		"bench/machine":  {"internal/dev/proctree", "github.com/prometheus/procfs"},
		"bench/report":   nil,
		"bench/program":  {"bench/poll", "internal/control/api", "internal/dev/devstack", "internal/lib/slicesx"},
		"bench/database": {"bench/poll", "bench/program", "internal/dev/devstack", gomysql, pglogrepl, pgx, "internal/lib/wait"},
		"bench/rig":      {"bench/database", "bench/machine", "bench/poll", "bench/program", "consumer", "internal/dev/devstack", "internal/lib/slicesx", "internal/lib/wait", embedded},
		"bench/search":   {"bench/poll", "internal/lib/wait"},
		"bench/shop":     {"bench/database", "bench/program", "bench/rig", "bench/search", "internal/dev/devstack", pgx},
		"bench/stream":   {".", "bench/database", "bench/machine", "bench/poll", "bench/program", "bench/report", "bench/rig", "internal/control/api", "internal/dev/devstack", "internal/kafka/tail", "internal/lib/slicesx", "internal/lib/wait", kafka},
		"bench/cluster":  {".", "bench/database", "bench/machine", "bench/poll", "bench/program", "bench/report", "bench/rig", "consumer", "internal/dev/devstack", "internal/lib/slicesx", "internal/lib/wait", embedded},
		"bench/stores":   {"bench/machine", "bench/poll", "bench/program", "bench/report", "bench/rig", "bench/search", "bench/shop", "internal/control/api", "internal/dev/devstack", "internal/dev/devstack/devembed", "internal/lib/slicesx", "internal/lib/wait", pgx},
		"bench/busy":     {"bench/database", "bench/machine", "bench/poll", "bench/program", "bench/report", "bench/rig", "bench/search", "bench/shop", "internal/dev/devstack", pgx, "internal/lib/wait"},
		"bench/large":    {"bench/database", "bench/machine", "bench/poll", "bench/program", "bench/report", "bench/rig", "bench/search", "internal/control/api", "internal/dev/devstack", "internal/lib/slicesx", "internal/lib/wait", gomysql, pgx},
		"bench/gap":      {"bench/database", "bench/poll", "bench/program", "bench/rig", "bench/shop", "bench/stream", "internal/control/api", embedded, "internal/lib/wait"},
		"bench/cascades": {".", "bench/database", "bench/machine", "bench/poll", "bench/program", "bench/report", "bench/rig", "consumer", "internal/control/api", "internal/lib/wait"},
		"bench/overtake": {".", "bench/database", "bench/poll", "bench/report", "bench/rig", "consumer", embedded, "internal/lib/wait"},
		"bench":          {"bench/busy", "bench/cascades", "bench/cluster", "bench/gap", "bench/large", "bench/machine", "bench/overtake", "bench/program", "bench/report", "bench/rig", "bench/stores", "bench/stream", "internal/dev/devstack", "internal/lib/slicesx", kafka},
	}
}

// listedPackage holds the fields of `go list -json` for a package.
type listedPackage struct {
	ImportPath string
	Imports    []string
}

func TestImports_EveryPackageImportsOnlyAllowedPackages(t *testing.T) {
	pkgs := listPackages(t)
	if len(pkgs) < 3 || !slices.ContainsFunc(pkgs, func(p listedPackage) bool { return p.ImportPath == module }) {
		t.Fatalf("got %d packages from go list, want the whole module", len(pkgs))
	}

	for _, broken := range checkImports(pkgs, mayImport()) {
		t.Error(broken)
	}
}

func TestCheckImports_DetectsViolations(t *testing.T) {
	table := map[string][]string{
		".":               nil,
		"source":          {"."},
		"source/postgres": {"source", "github.com/jackc/pgx/v5"},
	}
	tests := []struct {
		name    string
		pkg     string
		imports []string
		want    string // "" if nothing is wrong
	}{
		{"standard library", module, []string{"context", "encoding/json", "C", "unsafe"}, ""},
		{"a package of its row", module + "/source", []string{"fmt", module}, ""},
		{
			"a package below a module of its row",
			module + "/source/postgres",
			[]string{"github.com/jackc/pgx/v5/pgconn"},
			"",
		},
		{"a package that knows one below it", module, []string{module + "/source"}, `. imports source`},
		{
			"the same words, another package",
			module + "/source",
			[]string{module + "/source/postgres"},
			`source imports source/postgres`,
		},
		{
			"an adapter that knows an adapter",
			module + "/source/postgres",
			[]string{module + "/sink/kafka"},
			`source/postgres imports sink/kafka`,
		},
		{"another module", module, []string{"github.com/hashicorp/raft"}, `. imports github.com/hashicorp/raft`},
		{
			"a module whose path only starts alike",
			module + "/source/postgres",
			[]string{"github.com/jackc/pgx/v50"},
			`source/postgres imports github.com/jackc/pgx/v50`,
		},
		{"a package without a row", module + "/internal/util", nil, `internal/util has no row`},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			got := checkImports([]listedPackage{{tt.pkg, tt.imports}}, table)
			if tt.want == "" {
				if len(got) != 0 {
					t.Errorf("got %q, want no finding", got)
				}
				return
			}
			if len(got) != 1 || !strings.HasPrefix(got[0], tt.want) {
				t.Errorf("got %q, want one finding that starts with %q", got, tt.want)
			}
		})
	}
}

// A wrong row in the table could allow a violation. This test holds the rules that the table itself
// must obey.
func TestAllowedImports_RespectArchitectureLayers(t *testing.T) {
	table := mayImport()
	adapters := []string{"source/postgres", "source/mysql", "sink/kafka", "raftstate"}
	leaves := []string{".", "internal/lib/glob", "internal/lib/slicesx", "internal/lib/timex"}
	parts := []string{"internal/store/write", "internal/store/apply", "internal/store/compare"}
	isTarget := func(pkg string) bool { // all that the list of targets opens
		return strings.HasPrefix(pkg, "internal/store/") && pkg != "internal/store/target" &&
			slices.Contains(table["internal/store/targets"], pkg)
	}

	isRaftOrDriver := func(pkg string) bool {
		return slices.ContainsFunc([]string{"raft", "hashicorp", "jackc", "mysql"}, func(word string) bool {
			return strings.Contains(pkg, word)
		})
	}

	for pkg, allowed := range table {
		for _, a := range allowed {
			switch {
			case pkg == "." || pkg == "source" && (!slices.Contains(leaves, a) || table[a] != nil):
				t.Errorf("%s may import %s, want the standard library and, from source, %q without imports", pkg, a, leaves)
			case slices.Contains(adapters, pkg) && slices.Contains(adapters, a):
				t.Errorf("the adapter %s may import the adapter %s, want none to know another", pkg, a)
			case a == "internal/control/node" && !slices.Contains([]string{"cmd/kafkasync", "e2e"}, pkg):
				t.Errorf("%s may import internal/control/node, want only programs to know everyone", pkg)
			case strings.HasPrefix(pkg, "consumer") && isRaftOrDriver(a):
				t.Errorf("consumer may import %s, want no Raft and no database driver in an application", a)
			case isTarget(pkg) && strings.HasPrefix(a, "internal/store") && a != "internal/store/target" && !isTarget(a):
				t.Errorf("the target %s may import %s, want only the contract, internal/store/target", pkg, a)
			case slices.Contains(parts, pkg) && (a == "internal/store" || isTarget(a) || slices.Contains(parts[1:], a)):
				t.Errorf("the part %s may import %s, want neither the store, a target, nor another part but write",
					pkg, a)
			}
		}
	}

	if cycle := importCycle(table); cycle != "" {
		t.Errorf("got the cycle %s in the table, want none", cycle)
	}
}

// checkImports returns a message for every import that the table does not allow.
func checkImports(pkgs []listedPackage, table map[string][]string) []string {
	var broken []string
	for _, p := range pkgs {
		pkg := packageDir(p.ImportPath)
		allowed, ok := table[pkg]
		if !ok {
			broken = append(broken,
				pkg+" has no row in mayImport (imports_test.go): add one that says which layer it is")
			continue
		}
		for _, imp := range p.Imports {
			if !slices.ContainsFunc(allowed, func(a string) bool { return covers(a, imp) }) && !standard(imp) {
				broken = append(broken, fmt.Sprintf("%s imports %s; its row in mayImport (imports_test.go) allows %q",
					pkg, packageDir(imp), allowed))
			}
		}
	}
	return broken
}

// covers reports whether a row's entry allows an import. An entry for a directory of this module
// allows only that package; an entry for another module allows all of its packages.
func covers(entry, imp string) bool {
	if own(imp) {
		return path.Join(module, entry) == imp
	}
	return entry == imp || strings.HasPrefix(imp, entry+"/")
}

// standard reports whether an import is from the standard library, whose paths have no dot in their
// first element.
func standard(imp string) bool {
	first, _, _ := strings.Cut(imp, "/")
	return !strings.Contains(first, ".")
}

func own(imp string) bool { return imp == module || strings.HasPrefix(imp, module+"/") }

func packageDir(imp string) string {
	switch {
	case imp == module:
		return "."
	case own(imp):
		return strings.TrimPrefix(imp, module+"/")
	default:
		return imp
	}
}

// importCycle returns a cycle that the table would allow, or "".
func importCycle(table map[string][]string) string {
	done := map[string]bool{}
	var visit func(pkg string, way []string) string
	visit = func(pkg string, way []string) string {
		if slices.Contains(way, pkg) {
			return strings.Join(append(way, pkg), " -> ")
		}
		if done[pkg] {
			return ""
		}
		for _, next := range table[pkg] {
			if cycle := visit(next, append(slices.Clip(way), pkg)); cycle != "" {
				return cycle
			}
		}
		done[pkg] = true
		return ""
	}

	for pkg := range table {
		if cycle := visit(pkg, nil); cycle != "" {
			return cycle
		}
	}
	return ""
}

// listPackages lists the packages of the module. With -e, go list also returns the
// imports of packages that do not build; the compiler reports those elsewhere.
func listPackages(t *testing.T) []listedPackage {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), "go", "list", "-e", "-json=ImportPath,Imports", "./...").Output()
	if err != nil {
		var exit *exec.ExitError
		if errors.As(err, &exit) {
			t.Fatalf("go list: %v: %s", err, exit.Stderr)
		}
		t.Fatalf("go list: %v", err)
	}

	var pkgs []listedPackage
	for dec := json.NewDecoder(strings.NewReader(string(out))); ; {
		var p listedPackage
		switch err := dec.Decode(&p); {
		case errors.Is(err, io.EOF):
			return pkgs
		case err != nil:
			t.Fatalf("reading the output of go list: %v", err)
		}
		pkgs = append(pkgs, p)
	}
}
