package mysql

import (
	"fmt"
	"strings"

	"github.com/kafkasync/kafkasync/source/faults"
)

// hostedServerHint is appended to advice that needs administrator privileges or the server's option
// file, neither of which is available on a hosted server.
const hostedServerHint = "for a hosted server, see docs/get-started/hosted.md"

// hostingProvider is a managed database service.
type hostingProvider int

const (
	noProvider hostingProvider = iota // none detected, although there may be one
	rds
	aurora
	cloudSQL
	azure
)

// detectProvider detects the hosting provider from the server's variables and version.
func (f serverFacts) detectProvider() hostingProvider {
	has := func(variable string) bool { _, ok := f.variables[variable]; return ok }
	switch {
	case has("aurora_version"):
		return aurora
	case f.rds.detected || strings.Contains(f.variables["datadir"], rdsDataDir):
		return rds
	case has("cloudsql_iam_authentication") || strings.Contains(f.version, "-google"):
		return cloudSQL
	case has("azure_server_name") || strings.Contains(f.version, "-azure"):
		return azure
	}
	return noProvider
}

// rdsDataDir is part of datadir on RDS and Aurora.
const rdsDataDir = "/rdsdbdata"

// whereToSetServerVariables returns where a provider's customers set server variables, or "" for
// noProvider.
func (p hostingProvider) whereToSetServerVariables() string {
	return map[hostingProvider]string{
		rds: "the DB parameter group of RDS", aurora: "the DB cluster parameter group of Aurora",
		cloudSQL: "the database flags of Cloud SQL", azure: "the server parameters of the Azure portal",
	}[p]
}

// adviceToSetVariables returns the advice for setting variables persistently. Each setting is "name
// = value". remark may be "".
func (f serverFacts) adviceToSetVariables(remark string, settings ...string) faults.Fix {
	if remark != "" {
		remark += "; "
	}
	if where := f.detectProvider().whereToSetServerVariables(); where != "" {
		values := strings.NewReplacer(" = ''", " to an empty value", " = ", "=", "'", "").Replace(strings.Join(settings, ", "))
		return faults.Fix{Text: strings.TrimSuffix(fmt.Sprintf("in %s, set %s; %s", where, values, remark), "; ")}
	}
	verb := "SET PERSIST "
	if strings.Contains(f.version, "MariaDB") { // MariaDB has no SET PERSIST
		verb, remark = "SET GLOBAL ", "also set this in the server's option file, so that it survives a restart; "+remark
	}
	return faults.SQLFix(verb+strings.Join(settings, "; "+verb)+";", " -- "+remark+hostedServerHint)
}

// adviceToSetAndRestart returns the advice for setting variables that cannot be changed while the
// server runs.
func (f serverFacts) adviceToSetAndRestart(settings string) string {
	if where := f.detectProvider().whereToSetServerVariables(); where != "" {
		return fmt.Sprintf("in %s, set %s, then restart the server", where, settings)
	}
	return adviceToEditOptionFile(settings)
}

// adviceToEditOptionFile returns the advice to add settings to the option file and restart the
// server. It is used if the hosting provider is unknown.
func adviceToEditOptionFile(settings string) string {
	return fmt.Sprintf("add %s to the server's option file, under [mysqld], and restart the server (%s)", settings, hostedServerHint)
}

// adviceToEnableBinlog returns the advice for enabling the binlog. No provider lets customers set
// log_bin.
func (f serverFacts) adviceToEnableBinlog() string {
	switch f.detectProvider() {
	case rds:
		return "enable automated backups on RDS: set the backup retention period above 0"
	case aurora:
		return f.adviceToSetAndRestart("binlog_format=ROW")
	case cloudSQL:
		return "enable point-in-time recovery: gcloud sql instances patch INSTANCE --enable-bin-log"
	default:
		return adviceToEditOptionFile("log_bin=binlog and server_id=1")
	}
}

// adviceToEnableGTIDs returns the fix that enables GTIDs on MySQL. gtid_mode can change only one
// step at a time.
func (f serverFacts) adviceToEnableGTIDs(remark string) faults.Fix {
	mode := "gtid_mode"
	if p := f.detectProvider(); p == rds || p == aurora {
		mode = "gtid-mode" // as their parameter groups spell it
	}
	return f.adviceToSetVariables(remark, "enforce_gtid_consistency = ON", mode+" = OFF_PERMISSIVE", mode+" = ON_PERMISSIVE", mode+" = ON")
}
