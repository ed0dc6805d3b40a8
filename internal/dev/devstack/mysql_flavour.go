package devstack

import (
	"context"
	"os"
)

// mysqlFlavour holds the differences between MySQL and MariaDB.
type mysqlFlavour struct {
	name string // in messages, and in the name of a server's directory
	key  string // in a config file, and for go-mysql

	dirName  string // the installation's directory in the cache
	packages debianPackages
	conda    string // the version on conda-forge, if the server does not come from packages
	label    string // in the log line of an installation

	daemon   string // the server's program
	settings map[string]string

	// create creates the data directory, which must not exist, of a server with these settings.
	create  func(ctx context.Context, tree unpackedPackageDir, data string, settings []string) error
	dialect mysqlDialect
}

// mysqlDialect holds the statements and names that differ between MySQL and MariaDB.
type mysqlDialect struct {
	executed   string // a query for the GTIDs in the server's binlog
	password   string // sets the password of root; takes the password
	createUser string // takes a name, a plugin and a password

	// makes the server a replica; takes a port, a password and whether to use TLS (0, 1)
	startReplication string
	stop             string // stops the replication
	resetReplication string // removes the settings of the replication
	received         string // the column of SHOW REPLICA STATUS with the GTIDs in the relay log

	semiSource  string // the prefix of the variables of a semi-synchronous primary
	semiReplica string // the prefix of the variables of a semi-synchronous replica
	semiClients string // the status variable with the number of semi-synchronous replicas

	// the variable that makes the server read-only; on MySQL, it also applies to root
	readOnly     string
	waitExecuted string // a query that returns 1 once the server has executed a set of GTIDs
}

// Environment variables that select another version for all servers of a process.
const (
	mysqlVersionVariable   = "DEVTEST_MYSQL"   // a version on conda-forge, such as "8.0" or "8.4"
	mariadbVersionVariable = "DEVTEST_MARIADB" // "10.11" or "11.8"
)

func flavourMySQL() mysqlFlavour {
	f := mysqlFlavour{
		name:     "MySQL",
		key:      "mysql",
		dirName:  "mysql-sid",
		daemon:   "mysqld",
		packages: debianPackages{release: "sid", withDeps: []string{"mysql-server-core", "mysql-client-core"}},
		label:    "MySQL (apt-get, 66 MB, unpacked beside the system)",
		settings: map[string]string{
			"gtid_mode":                "ON",
			"enforce_gtid_consistency": "ON",
			"mysqlx":                   "OFF",
			"auto_generate_certs":      "OFF",
			"plugin_load_add":          "rpl_semi_sync_source=semisync_source.so;rpl_semi_sync_replica=semisync_replica.so",
		},
		create: createMySQLDataDir,
		dialect: mysqlDialect{
			executed:   "SELECT @@global.gtid_executed",
			password:   "ALTER USER root@localhost IDENTIFIED BY %s",
			createUser: "CREATE USER %s@'%%' IDENTIFIED WITH %s BY %s",
			startReplication: `CHANGE REPLICATION SOURCE TO SOURCE_HOST = '127.0.0.1', SOURCE_PORT = %d,
				SOURCE_USER = 'root', SOURCE_PASSWORD = %s, SOURCE_SSL = %d,
				SOURCE_AUTO_POSITION = 1, GET_SOURCE_PUBLIC_KEY = 1, SOURCE_CONNECT_RETRY = 1; START REPLICA`,
			stop:             "STOP REPLICA",
			resetReplication: "RESET REPLICA ALL",
			received:         "Retrieved_Gtid_Set",
			semiSource:       "rpl_semi_sync_source",
			semiReplica:      "rpl_semi_sync_replica",
			semiClients:      "Rpl_semi_sync_source_clients",
			readOnly:         "super_read_only",
			waitExecuted:     "SELECT GTID_SUBSET(%s, @@global.gtid_executed)",
		},
	}

	f.conda = os.Getenv(mysqlVersionVariable)
	if f.conda != "" {
		f.dirName = "mysql-" + f.conda
		f.label = "MySQL " + f.conda + " (conda-forge)"
	}
	return f
}

func flavourMariaDB() mysqlFlavour {
	release := map[string]string{"": "bookworm", "10.11": "bookworm", "11.8": "trixie"}[os.Getenv(mariadbVersionVariable)]
	return mysqlFlavour{
		name:    "MariaDB",
		key:     "mariadb",
		dirName: "mariadb-" + release + "-galera",
		daemon:  "mariadbd",
		packages: debianPackages{
			release:  release,
			withDeps: []string{"mariadb-server-core", "mariadb-client-core"},
			// These packages provide the auth_ed25519 plugin, mariadb-binlog and Galera (wsrep_on).
			withoutDeps: []string{"mariadb-server", "mariadb-client", "galera-4"},
		},
		label: "MariaDB (apt-get, 24 MB, unpacked beside the system)",
		settings: map[string]string{
			"gtid_strict_mode":  "ON",
			"log_slave_updates": "ON",
			"plugin_load_add":   "auth_ed25519",
			// AFTER_SYNC is MySQL's default; with AFTER_COMMIT, a failover can lose transactions
			// that readers have already seen
			"rpl_semi_sync_master_wait_point": "AFTER_SYNC",
		},
		create: createMariaDBDataDir,
		dialect: mysqlDialect{
			executed:   "SELECT @@global.gtid_binlog_pos",
			password:   "ALTER USER root@localhost IDENTIFIED BY %s",
			createUser: "CREATE USER %s@'%%' IDENTIFIED VIA %s USING PASSWORD(%s)",
			startReplication: `CHANGE MASTER TO MASTER_HOST = '127.0.0.1', MASTER_PORT = %d, MASTER_USER = 'root', MASTER_PASSWORD = %s,
				MASTER_SSL = %d, MASTER_USE_GTID = slave_pos, MASTER_CONNECT_RETRY = 1; START SLAVE`,
			stop:             "STOP SLAVE",
			resetReplication: "RESET SLAVE ALL",
			received:         "Gtid_IO_Pos",
			semiSource:       "rpl_semi_sync_master",
			semiReplica:      "rpl_semi_sync_slave",
			semiClients:      "Rpl_semi_sync_master_clients",
			readOnly:         "read_only",
			waitExecuted:     "SELECT MASTER_GTID_WAIT(%s, 0.02) = 0",
		},
	}
}

// mysqldDirectoryArgs returns the mysqld arguments that set the server's directories.
func mysqldDirectoryArgs(tree unpackedPackageDir, data, defaults string) []string {
	messages := tree.filePath("usr/share/mysql")
	if exists(tree.filePath("usr/share/mariadb/english")) {
		messages = tree.filePath("usr/share/mariadb")
	}

	plugins := tree.filePath("usr/lib/mysql/plugin")
	if tree.isConda() {
		plugins = tree.filePath("usr/lib/plugin")
	}

	args := []string{
		defaults, // must come first
		"--basedir=" + tree.filePath("usr"),
		"--lc-messages-dir=" + messages,
		"--plugin-dir=" + plugins,
		"--datadir=" + data,
	}
	if os.Geteuid() == 0 {
		args = append(args, "--user=root") // without this option, the server refuses to run as root
	}
	return args
}
