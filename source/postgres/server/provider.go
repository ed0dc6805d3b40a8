package server

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/source/faults"
)

// HostedDocsPath is the manual page with the settings for each provider.
const HostedDocsPath = "docs/get-started/hosted.md"

// ManagedServerNote is appended to a fix that needs a superuser or shell access, when the provider
// is unknown.
const ManagedServerNote = "on a managed server, see " + HostedDocsPath

// Provider is the managed service or tool that runs a server. Its users change settings through the
// provider, because ALTER SYSTEM is rejected or has no effect. The zero value means unknown or
// none.
type Provider struct {
	Name                string
	role                string // a role that only its servers have
	domain              string // suffix of its host names; "": none
	settingsLocation    string // where its users change a setting of the server
	enableLogicalAdvice string // how to enable logical decoding; "": by setting wal_level
	DropsSlotWhen       string // when the provider drops an inactive slot; "": never
}

// Hosting providers that need special handling, beyond different wording in the advice.
const (
	rds     = "Amazon RDS"
	aurora  = "Amazon Aurora"
	Neon    = "Neon"
	patroni = "Patroni"
)

// knownProviders returns the providers that can be detected by a role or a host name. See
// Facts.DetectProvider for Aurora and Patroni.
func knownProviders() []Provider {
	return []Provider{
		{
			Name: rds, role: "rds_superuser", domain: ".rds.amazonaws.com", settingsLocation: "in the parameter group of the instance",
			enableLogicalAdvice: "set rds.logical_replication = 1 in the parameter group of the instance, then reboot it",
		},
		{
			Name: "Cloud SQL", role: "cloudsqlsuperuser", settingsLocation: "as a database flag of the instance",
			enableLogicalAdvice: "set the database flag cloudsql.logical_decoding = on, which restarts the instance",
		},
		{
			Name: "Azure", role: "azure_pg_admin", domain: ".postgres.database.azure.com", settingsLocation: "under Server parameters in the portal",
			DropsSlotWhen: "when the storage is nearly full",
		},
		{
			Name: Neon, role: "neon_superuser", domain: ".neon.tech", settingsLocation: "through Neon's support",
			enableLogicalAdvice: "enable logical replication in the settings of the project", DropsSlotWhen: "after about 40 hours",
		},
		{Name: "Supabase", role: "supabase_admin", domain: ".supabase.co", settingsLocation: "with supabase postgres-config update"},
		{Name: "CloudNativePG", role: "streaming_replica", settingsLocation: "under spec.postgresql.parameters of the Cluster"},
	}
}

// hostingProviderRoleNames returns the names of the database roles by which a hosting provider can
// be recognized, such as rds_superuser for Amazon RDS.
func hostingProviderRoleNames() []string {
	return slicesx.Map(knownProviders(), func(p Provider) string { return p.role })
}

// providerForHost detects the provider from the host name, which is all we know of a server that
// rejects the connection.
func providerForHost(host string) Provider {
	for _, p := range knownProviders() {
		if p.domain != "" && strings.HasSuffix(host, p.domain) {
			return p
		}
	}
	return Provider{}
}

// DetectProvider detects the server's provider. Provider roles are ignored if we are a superuser:
// no managed service allows that, so the roles must have been restored from a dump.
func (f *Facts) DetectProvider() Provider {
	all := knownProviders()
	byRole := slices.IndexFunc(all, func(p Provider) bool { return slices.Contains(f.providerRoles, p.role) })

	switch {
	case f.Patroni:
		return Provider{Name: patroni}
	case f.aurora:
		return Provider{
			Name: aurora, settingsLocation: "in the parameter group of the cluster",
			enableLogicalAdvice: "set rds.logical_replication = 1 in the parameter group of the cluster, then reboot the writer",
		}
	case byRole >= 0 && !f.Superuser:
		return all[byRole]
	}
	return Provider{}
}

// Setting is the desired value of a server setting. Sizes and durations have no unit, because the
// providers' consoles accept none.
type setting struct {
	name, value string
	restart     bool   // it takes effect only after a restart
	remark      string // "": none
}

// AdviseSetting returns the instructions to change a setting that needs no restart.
func (f *Facts) AdviseSetting(name, value, remark string) string {
	return f.adviseSettingChange(setting{name: name, value: value, remark: remark}).Text.String()
}

// AdviseSlotLimit returns the instructions to limit the WAL that the server retains for a slot.
func (f *Facts) AdviseSlotLimit() faults.Fix {
	return f.adviseSettingChange(setting{
		name: "max_slot_wal_keep_size", value: "51200", remark: "the size is in MB; choose the largest size that the disk has room for",
	})
}

// adviseSettingChange returns the instructions for the operator to change a setting on this server.
func (f *Facts) adviseSettingChange(to setting) faults.Fix {
	p := f.DetectProvider()

	remarks := []string{to.remark}
	if to.restart {
		remarks = []string{"then restart Postgres", to.remark}
	}
	remarks = slices.DeleteFunc(remarks, func(r string) bool { return r == "" })
	join := func(first ...string) string { return strings.Join(append(first, remarks...), "; ") }

	assign := to.name + " = " + QuoteText(to.value)
	if _, err := strconv.Atoi(to.value); err == nil {
		assign = to.name + " = " + to.value
	}

	switch {
	case p.Name == patroni && to.name == "synchronized_standby_slots":
		// Each Patroni member needs its own value. If the whole cluster shared one
		// synchronized_standby_slots, a promoted standby would wait for its own slot.
		return faults.Fix{Text: step.Prose(p.FormatAdvice(join("in each member's Patroni config file, set " + to.name + " (under postgresql.parameters) " +
			"to the slots of the other members (on the primary: " +
			QuoteText(to.value) + "), then run patronictl reload")))}
	case p.Name == patroni:
		return faults.Fix{Text: step.Command(fmt.Sprintf("patronictl edit-config --pg %s # %s", quote.ShellString(to.name+"="+to.value), join("see "+HostedDocsPath)))}
	case to.name == "wal_level" && p.enableLogicalAdvice != "":
		return faults.Fix{Text: step.Prose(p.FormatAdvice(p.enableLogicalAdvice))}
	case p.Name != "":
		return faults.Fix{Text: step.Prose(p.FormatAdvice(join("set " + assign + " " + p.settingsLocation)))}
	case slices.Contains(f.commanded, to.name):
		return faults.Fix{Text: step.Prose(join("set "+assign+" on the command line of Postgres, because the value given there overrides ALTER SYSTEM") + "; " + ManagedServerNote)}
	case f.noAlterSystem:
		return faults.Fix{Text: step.Prose(join("set "+assign+" in the server's configuration file, because ALTER SYSTEM is disabled") + "; " + ManagedServerNote)}
	}

	// Use a separate line: psql -c runs two statements in one transaction, and ALTER SYSTEM cannot
	// run in a transaction.
	reload := "\nSELECT pg_reload_conf();"
	if to.restart {
		reload = ""
	}
	return faults.SQLFix("ALTER SYSTEM SET "+assign+";", reload+" -- "+strings.Join(append(remarks, ManagedServerNote), "; "))
}

// FormatAdvice formats instructions that are specific to the hosting provider.
func (p Provider) FormatAdvice(text string) string {
	return fmt.Sprintf("%s: %s; see %s", p.Name, text, HostedDocsPath)
}

// grantsReplicationByRole reports whether the replication privilege is granted through role
// membership. Amazon does not allow setting the REPLICATION attribute.
func (p Provider) grantsReplicationByRole() bool { return p.Name == rds || p.Name == aurora }

// GrantReplicationFix returns the statement that lets a role replicate.
func (p Provider) GrantReplicationFix(role string) faults.Fix {
	if p.grantsReplicationByRole() {
		return faults.SQLFix("GRANT rds_replication TO "+QuoteName(role)+";", "")
	}
	return faults.SQLFix("ALTER ROLE "+QuoteName(role)+" REPLICATION;", " -- "+ManagedServerNote)
}

// createRoleSQL returns the statements that create a role that may replicate.
func (p Provider) createRoleSQL(role string) string {
	if p.grantsReplicationByRole() {
		return fmt.Sprintf("CREATE ROLE %s LOGIN PASSWORD '...'; %s", QuoteName(role), p.GrantReplicationFix(role).Text)
	}
	return fmt.Sprintf("CREATE ROLE %s LOGIN REPLICATION PASSWORD '...'; %s", QuoteName(role), quote.SQLComment(ManagedServerNote))
}
