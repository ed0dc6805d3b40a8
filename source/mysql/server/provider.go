package server

import (
	"fmt"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/source/faults"
)

// HostedHint is appended to advice that needs administrator privileges or the server's option
// file, neither of which is available on a hosted server.
const HostedHint = "for a hosted server, see docs/get-started/hosted.md"

// Provider is a managed database service.
type Provider int

// The providers that can be detected.
const (
	noProvider Provider = iota // none detected, although there may be one
	rds
	Aurora
	cloudSQL
	azure
)

// DetectProvider detects the hosting provider from the server's variables and version.
func (f Facts) DetectProvider() Provider {
	has := func(variable string) bool { _, ok := f.Variables[variable]; return ok }

	switch {
	case has("aurora_version"):
		return Aurora
	case f.RDS.Detected || strings.Contains(f.Variables["datadir"], rdsDataDir):
		return rds
	case has("cloudsql_iam_authentication") || strings.Contains(f.Version, "-google"):
		return cloudSQL
	case has("azure_server_name") || strings.Contains(f.Version, "-azure"):
		return azure
	}

	return noProvider
}

// rdsDataDir is part of datadir on RDS and Aurora.
const rdsDataDir = "/rdsdbdata"

// WhereToSetServerVariables returns where a provider's customers set server variables, or "" for
// noProvider.
func (p Provider) WhereToSetServerVariables() string {
	return map[Provider]string{
		rds: "the DB parameter group of RDS", Aurora: "the DB cluster parameter group of Aurora",
		cloudSQL: "the database flags of Cloud SQL", azure: "the server parameters of the Azure portal",
	}[p]
}

// AdviceToSetVariables returns the advice for setting variables persistently. Each setting is "name
// = value". remark may be "".
func (f Facts) AdviceToSetVariables(remark string, settings ...string) faults.Fix {
	if remark != "" {
		remark += "; "
	}

	if where := f.DetectProvider().WhereToSetServerVariables(); where != "" {
		values := strings.NewReplacer(" = ''", " to an empty value", " = ", "=", "'", "").Replace(strings.Join(settings, ", "))
		return faults.Fix{Text: step.Prose(strings.TrimSuffix(fmt.Sprintf("in %s, set %s; %s", where, values, remark), "; "))}
	}

	verb := "SET PERSIST "
	if strings.Contains(f.Version, "MariaDB") { // MariaDB has no SET PERSIST
		verb = "SET GLOBAL "
		remark = "also set this in the server's option file, so that it survives a restart; " + remark
	}

	return faults.SQLFix(verb+strings.Join(settings, "; "+verb)+";", " "+quote.SQLComment(remark+HostedHint))
}

// AdviceToSetAndRestart returns the advice for setting variables that cannot be changed while the
// server runs.
func (f Facts) AdviceToSetAndRestart(settings string) string {
	if where := f.DetectProvider().WhereToSetServerVariables(); where != "" {
		return fmt.Sprintf("in %s, set %s, then restart the server", where, settings)
	}
	return AdviceToEditOptionFile(settings)
}

// AdviceToEditOptionFile returns the advice to add settings to the option file and restart the
// server. It is used if the hosting provider is unknown.
func AdviceToEditOptionFile(settings string) string {
	return fmt.Sprintf("add %s to the server's option file, under [mysqld], and restart the server (%s)", settings, HostedHint)
}

// AdviceToEnableBinlog returns the advice for enabling the binlog. No provider lets customers set
// log_bin.
func (f Facts) AdviceToEnableBinlog() string {
	switch f.DetectProvider() {
	case rds:
		return "enable automated backups on RDS: set the backup retention period above 0"
	case Aurora:
		return f.AdviceToSetAndRestart("binlog_format=ROW")
	case cloudSQL:
		return "enable point-in-time recovery: gcloud sql instances patch INSTANCE --enable-bin-log"
	default:
		return AdviceToEditOptionFile(human.List(f.missingBinlogSettings()))
	}
}

// missingBinlogSettings returns log_bin and the settings that go with it, so that one restart is
// enough.
func (f Facts) missingBinlogSettings() []string {
	settings := []string{"log_bin=binlog"}
	if f.VariableIs("server_id", "0") {
		settings = append(settings, "server_id=1")
	}
	if !f.VariableIs("binlog_format", "ROW", "") {
		settings = append(settings, "binlog_format=ROW")
	}
	if !f.VariableIs("binlog_row_metadata", "FULL") {
		settings = append(settings, "binlog_row_metadata=FULL")
	}
	return settings
}

// AdviceToEnableGTIDs returns the fix that enables GTIDs on MySQL. gtid_mode can change only one
// step at a time.
func (f Facts) AdviceToEnableGTIDs(remark string) faults.Fix {
	mode := "gtid_mode"
	if p := f.DetectProvider(); p == rds || p == Aurora {
		mode = "gtid-mode" // as their parameter groups spell it
	}
	return f.AdviceToSetVariables(remark, "enforce_gtid_consistency = ON", mode+" = OFF_PERMISSIVE", mode+" = ON_PERMISSIVE", mode+" = ON")
}
