package devstack

import "os"

// postgresVersionVariable is the environment variable that selects a version of Postgres, "14" to
// "19", in place of Debian's.
const postgresVersionVariable = "DEVTEST_POSTGRES"

// SelectedPostgresVersion returns the environment's choice for PostgresConfig.Version.
func SelectedPostgresVersion() string { return os.Getenv(postgresVersionVariable) }

// defaultSettingsVariable is the environment variable that, if set, makes all databases of a
// process keep their own defaults wherever kafkasync accepts those.
const defaultSettingsVariable = "DEVTEST_DEFAULT_SETTINGS"

// UsesDefaultSettings reports whether databases keep their own defaults. MySQL then has no GTIDs,
// no binlog has column names, and Postgres 19 has wal_level = replica.
func UsesDefaultSettings() bool { return os.Getenv(defaultSettingsVariable) != "" }

// EnableGTIDsSQL gives GTIDs to a running MySQL with default settings, as following cascades needs.
const EnableGTIDsSQL = "SET GLOBAL enforce_gtid_consistency = ON; SET GLOBAL gtid_mode = OFF_PERMISSIVE; " +
	"SET GLOBAL gtid_mode = ON_PERMISSIVE; SET GLOBAL gtid_mode = ON"

// dropOptionalMySQLSettings removes the settings that change what kafkasync reads, but that it does
// not require, if UsesDefaultSettings.
func dropOptionalMySQLSettings(settings map[string]string) {
	if !UsesDefaultSettings() {
		return
	}

	for _, name := range []string{
		"binlog_row_metadata", "character_set_server", "default_time_zone",
		"gtid_mode", "enforce_gtid_consistency", "gtid_strict_mode", "log_slave_updates",
	} {
		delete(settings, name)
	}
}

// dropOptionalPostgresSettings is like dropOptionalMySQLSettings.
func dropOptionalPostgresSettings(settings map[string]string, version string) {
	if UsesDefaultSettings() && version == "19" {
		delete(settings, "wal_level")
	}
}
