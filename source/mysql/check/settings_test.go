package check

import (
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// checkerOf returns a checker for a URL with two servers.
func checkerOf(flavour string) settingsChecker {
	return settingsChecker{
		&report{dialer: &server.Dialer{Flavour: flavour, MariaDB: flavour == server.MariaDB, Hosts: []string{"db", "other"}}},
	}
}

func TestCheckVersion_AcceptsDocumentedVersions(t *testing.T) {
	for _, tt := range []struct {
		flavour, version string
		want             bool
	}{
		{server.MySQL, "5.7.44", false},
		{server.MySQL, "8.0.11", true},
		{server.MariaDB, "10.5.29-MariaDB", false},
		{server.MariaDB, "10.6.1-MariaDB", true},
	} {
		c := checkerOf(tt.flavour)
		if got := c.checkVersion(checkedServer{Facts: server.Facts{Version: tt.version}}); got != tt.want {
			t.Errorf("%s %s: got %t, want %t", tt.flavour, tt.version, got, tt.want)
		}
	}
}

func TestCheckVersion_HintsAtUntestedVersion(t *testing.T) {
	for _, tt := range []struct {
		flavour, version string
		hinted           bool
	}{
		{server.MySQL, "9.7.99", false},
		{server.MySQL, "9.8.0", true},
		{server.MySQL, "26.7.0", true},
		{server.MariaDB, "11.8.99-MariaDB", false},
		{server.MariaDB, "12.0.2-MariaDB", true},
	} {
		c := checkerOf(tt.flavour)
		supported := c.checkVersion(checkedServer{Facts: server.Facts{Version: tt.version}})

		got := c.All()
		if !supported || (len(got) == 1 && strings.Contains(got[0].What, "tested only up to")) != tt.hinted {
			t.Errorf("%s %s: got %t %+v, want it accepted, with a hint: %t", tt.flavour, tt.version, supported, got, tt.hinted)
		}
	}
}

// Only one of MySQL 8.0's two settings can be non-zero.
func TestBinlogRetention_IsDerivedFromServerExpiryVariables(t *testing.T) {
	const (
		days    = "expire_logs_days"
		seconds = "binlog_expire_logs_seconds"
	)
	for _, tt := range []struct {
		variables map[string]string
		want      time.Duration
		fix       string
	}{
		{
			map[string]string{seconds: "0", days: "3"},
			72 * time.Hour,
			"SET PERSIST expire_logs_days = 0; SET PERSIST binlog_expire_logs_seconds = 604800;",
		},
		{map[string]string{seconds: "172800", days: "0"}, 48 * time.Hour, "SET PERSIST binlog_expire_logs_seconds = 604800;"},
		{map[string]string{seconds: "172800"}, 48 * time.Hour, "SET PERSIST binlog_expire_logs_seconds = 604800;"},
		{map[string]string{seconds: "0", days: "0"}, 0, ""},
		{map[string]string{seconds: "172800", "binlog_expire_logs_auto_purge": "OFF"}, 0, ""},
	} {
		f := checkedServer{Facts: server.Facts{Variables: tt.variables}}
		if got, err := f.BinlogRetention(); got != tt.want || err != nil {
			t.Errorf("%v: got %v (%v), want %v", tt.variables, got, err, tt.want)
		}

		c := checkerOf(server.MySQL)
		c.checkRetention(f)
		if fix, _, _ := strings.Cut(c.All()[0].Fix, " -- "); fix != tt.fix {
			t.Errorf("%v: got the fix %q, want %q", tt.variables, fix, tt.fix)
		}
	}
}

// findingFor returns the first finding with an id for a server that has these variables and
// otherwise healthy settings.
func findingFor(id, version string, purgedAt time.Duration, variables map[string]string) kafkasync.Finding {
	f := checkedServer{name: "the server at db", oldestBinlogAge: purgedAt}
	f.Facts = server.Facts{Host: "db", Version: version, Variables: map[string]string{
		"log_bin": "ON", "binlog_format": "ROW", "binlog_row_metadata": "FULL",
		"gtid_mode": "ON", "sync_binlog": "1", "binlog_expire_logs_seconds": "2592000",
	}}

	maps.Copy(f.Variables, variables)
	f.RDS.Detected = variables["datadir"] != "" || variables["aurora_version"] != ""

	c := checkerOf(server.MySQL)
	if strings.Contains(version, "MariaDB") {
		c = checkerOf(server.MariaDB)
	}

	c.checkBinlogSettings(f)
	c.checkGTIDSettings(f)
	c.checkRetention(f)
	c.checkSemiSync(f)

	for _, finding := range c.All() {
		if finding.ID == id {
			return finding
		}
	}
	return kafkasync.Finding{}
}

func TestCheck_SuggestedRemediesMatchHostingProvider(t *testing.T) {
	type variables = map[string]string
	const dataDir = "/rdsdbdata/db/"
	for _, tt := range []struct {
		id, version string
		variables   variables
		want        string
	}{
		{
			"M06", "8.4.3",
			variables{"binlog_row_metadata": "MINIMAL"},
			"SET PERSIST binlog_row_metadata = 'FULL'; -- for a hosted server, see docs/get-started/hosted.md",
		},
		{"R02", "11.4.5-MariaDB", variables{
			"binlog_row_metadata": "NO_LOG",
		}, "SET GLOBAL binlog_row_metadata = 'FULL'; -- also set this in the " +
			"server's option file, so that it survives a restart; for a hosted server, see docs/get-started/hosted.md"},
		{
			"M06", "8.4.3",
			variables{"binlog_row_metadata": "MINIMAL", "datadir": dataDir},
			"in the DB parameter group of RDS, set binlog_row_metadata=FULL",
		},
		{
			"M06", "8.0.39",
			variables{"binlog_row_metadata": "MINIMAL", "datadir": dataDir, "aurora_version": "3.08.0"},
			"in the DB cluster parameter group of Aurora, set binlog_row_metadata=FULL",
		},
		{
			"M06", "8.0.37-google",
			variables{"binlog_row_metadata": "MINIMAL"},
			"in the database flags of Cloud SQL, set binlog_row_metadata=FULL",
		},
		{
			"M06", "8.0.21",
			variables{"binlog_row_metadata": "MINIMAL", "azure_server_name": "shop"},
			"in the server parameters of the Azure portal, set binlog_row_metadata=FULL",
		},
		{
			"M08", "8.4.3",
			variables{"gtid_mode": "OFF", "datadir": dataDir},
			"in the DB parameter group of RDS, set enforce_gtid_consistency=ON, gtid-mode=OFF_PERMISSIVE, gtid-mode=ON_PERMISSIVE, gtid-mode=ON; raise gtid_mode one step at a time",
		},
		{"M03", "8.4.3", variables{
			"log_bin": "OFF", "server_id": "0", "binlog_row_metadata": "FULL",
		}, "add log_bin=binlog and server_id=1 to the server's option file, under [mysqld], and " +
			"restart the server (for a hosted server, see docs/get-started/hosted.md)"},
		{
			"M03", "10.11.6-MariaDB",
			variables{"log_bin": "OFF", "binlog_format": "MIXED", "binlog_row_metadata": "NO_LOG"},
			"add log_bin=binlog, binlog_format=ROW and binlog_row_metadata=FULL to",
		},
		{"M03", "8.4.3", variables{"log_bin": "OFF", "datadir": dataDir}, "enable automated backups on RDS"},
		{
			"M03", "8.0.39",
			variables{"log_bin": "OFF", "datadir": dataDir, "aurora_version": "3.08.0"},
			"in the DB cluster parameter group of Aurora, set binlog_format=ROW, then restart",
		},
		{"M03", "8.0.37", variables{"log_bin": "OFF", "cloudsql_iam_authentication": "OFF"}, "enable point-in-time recovery"},
		{
			"M35", "12.3.2-MariaDB",
			variables{"binlog_storage_engine": "innodb", "innodb_flush_log_at_trx_commit": "2"},
			"SET GLOBAL innodb_flush_log_at_trx_commit = 1;",
		},
		{"M33", "12.3.2-MariaDB", variables{"binlog_storage_engine": "innodb"}, "remove binlog_storage_engine from"},
	} {
		if got := findingFor(tt.id, tt.version, 0, tt.variables); !strings.HasPrefix(got.Fix, tt.want) {
			t.Errorf("%s %v: got %+v, want the fix %q", tt.version, tt.variables, got, tt.want)
		}

		for name := range tt.variables {
			if !strings.Contains(server.VariablesSQL, "'"+name+"'") {
				t.Errorf("got VariablesSQL without %s, want it included", name)
			}
		}
	}
}

func TestCheckRetention_ReportsServerThatDeletesBinlogFilesTooSoon(t *testing.T) {
	type variables = map[string]string
	const (
		seconds = "binlog_expire_logs_seconds"

		ok    = kafkasync.SeverityOK
		warns = kafkasync.SeverityWarning
		fails = kafkasync.SeverityError
	)

	for _, tt := range []struct {
		id, version string
		purgedAt    time.Duration
		variables   variables
		severity    kafkasync.Severity
		what, fix   string
	}{
		{
			"M13", "8.0.40-azure", 0,
			variables{seconds: "0"},
			fails,
			"as soon as no client is reading it", "Azure portal, set binlog_expire_logs_seconds=604800",
		},
		{"M13", "8.0.40-azure", 0, variables{seconds: "604800"}, ok, "7 days", ""},
		{"M13", "8.0.35", 12 * time.Minute, nil, warns, "binlog files for only the last 12m0s", "docs/get-started/hosted.md"},
		{
			"M13", "8.0.35", 12 * time.Minute,
			variables{seconds: "0"},
			warns,
			"binlog files for only the last 12m0s", "docs/get-started/hosted.md",
		},
		{"M13", "8.0.35", 8 * 24 * time.Hour, nil, ok, "30 days", ""},
		{"M13", "8.0.35", 49 * time.Hour, variables{seconds: "172800"}, warns, "only 48h0m0s", seconds},
		{"M13", "8.0.35-27", 0, variables{"binlog_space_limit": "1073741824"}, ok, "only 1024 MiB", "binlog_space_limit = 0"},
		{
			"M13", "11.4.5-MariaDB", time.Hour,
			variables{"binlog_space_limit": "1073741824"},
			warns,
			"only 1024 MiB of binlog, which covers the last 1h0m0s", "binlog_space_limit = 0",
		},
		{
			"M36", "11.4.5-MariaDB", 0,
			variables{"slave_connections_needed_for_purge": "1"},
			ok, "does not purge binlog files", "slave_connections_needed_for_purge = 0",
		},
		{"M14", "8.0.39", 0, variables{"aurora_version": "3.08.0"}, fails, "Aurora may delete", "rds_set_configuration"},
	} {
		got := findingFor(tt.id, tt.version, tt.purgedAt, tt.variables)
		if got.Severity != tt.severity || !strings.Contains(got.What, tt.what) || !strings.Contains(got.Fix, tt.fix) {
			t.Errorf("%s %v: got %+v, want %s %q with the fix %q", tt.version, tt.variables, got, tt.severity, tt.what, tt.fix)
		}
	}
}

func TestRetention_WarnsIfServerNeverPurgesBinlog(t *testing.T) {
	f := server.Facts{
		Variables: map[string]string{"binlog_space_limit": "5242880", "slave_connections_needed_for_purge": "1"},
	}
	for _, want := range []string{
		"older than 10 days or more than 5 MiB behind the end of the binlog",
		"The server's disk may also fill up",
	} {
		if got := f.DescribeChangesAtRisk(240 * time.Hour); !strings.Contains(got, want) {
			t.Errorf("got %q, want %q in it", got, want)
		}
	}
}
