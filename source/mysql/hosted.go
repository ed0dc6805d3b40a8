package mysql

import (
	"fmt"
	"strings"
)

// orHosted ends a fix that needs an administrator's privileges or the server's file, which no provider hands out.
const orHosted = "for a hosted server, see docs/hosted.md"

// provider is a service that runs a server for its customers.
type provider int

const (
	noProvider provider = iota // the server shows none, although it may have one
	rds
	aurora
	cloudSQL
	azure
)

// provider returns who runs the server, as far as the server shows that.
func (f facts) provider() provider {
	has := func(variable string) bool { _, ok := f.variables[variable]; return ok }
	switch {
	case has("aurora_version"):
		return aurora
	case f.managed.is || strings.Contains(f.variables["datadir"], rdsFolder):
		return rds
	case has("cloudsql_iam_authentication") || strings.Contains(f.version, "-google"):
		return cloudSQL
	case has("azure_server_name") || strings.Contains(f.version, "-azure"):
		return azure
	}
	return noProvider
}

// rdsFolder is part of the path of the data on RDS and Aurora.
const rdsFolder = "/rdsdbdata"

// settings returns where the customers of a provider set the server's variables; "" if there is no provider.
func (p provider) settings() string {
	return map[provider]string{
		rds: "the DB parameter group of RDS", aurora: "the DB cluster parameter group of Aurora",
		cloudSQL: "the database flags of Cloud SQL", azure: "the server parameters of the Azure portal",
	}[p]
}

// set returns the fix that gives variables lasting values. Each setting is "name = value". remark may be "".
func (f facts) set(remark string, settings ...string) string {
	if remark != "" {
		remark += "; "
	}
	if place := f.provider().settings(); place != "" {
		values := strings.NewReplacer(" = ''", " to an empty value", " = ", "=", "'", "").Replace(strings.Join(settings, ", "))
		return strings.TrimSuffix(fmt.Sprintf("in %s, set %s; %s", place, values, remark), "; ")
	}
	verb := "SET PERSIST "
	if strings.Contains(f.version, "MariaDB") { // it has no SET PERSIST
		verb, remark = "SET GLOBAL ", "also set this in the server's option file, so that it survives a restart; "+remark
	}
	return verb + strings.Join(settings, "; "+verb) + "; -- " + remark + orHosted
}

// setAtStart returns the fix for variables that cannot be changed while the server runs.
func (f facts) setAtStart(settings string) string {
	if place := f.provider().settings(); place != "" {
		return fmt.Sprintf("in %s, set %s, then restart the server", place, settings)
	}
	return inFile(settings)
}

// inFile is setAtStart for a server whose provider is not known.
func inFile(settings string) string {
	return fmt.Sprintf("add %s to the server's option file, under [mysqld], and restart the server (%s)", settings, orHosted)
}

// fixLog returns the fix for a server that writes no log. No provider lets log_bin be set.
func (f facts) fixLog() string {
	switch f.provider() {
	case rds:
		return "enable automated backups on RDS: set the backup retention period above 0"
	case aurora:
		return f.setAtStart("binlog_format=ROW")
	case cloudSQL:
		return "enable point-in-time recovery: gcloud sql instances patch INSTANCE --enable-bin-log"
	default:
		return inFile("log_bin=binlog and server_id=1")
	}
}

// fixGTIDs returns the fix that gives every transaction of a MySQL a GTID. The mode changes only one step at a time.
func (f facts) fixGTIDs(remark string) string {
	mode := "gtid_mode"
	if p := f.provider(); p == rds || p == aurora {
		mode = "gtid-mode" // as their parameter groups spell it
	}
	return f.set(remark, "enforce_gtid_consistency = ON", mode+" = OFF_PERMISSIVE", mode+" = ON_PERMISSIVE", mode+" = ON")
}
