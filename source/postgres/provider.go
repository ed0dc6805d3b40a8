package postgres

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// hostedPage is the page of the manual that says for each provider what to set where.
const hostedPage = "docs/hosted.md"

// orHosted ends a fix that needs a superuser or a shell on the server, if the provider is not known.
const orHosted = "on a managed server, see " + hostedPage

// provider is the service or the program that runs a server. Its users change settings with its tools, because ALTER SYSTEM is refused
// there, or has no effect. The zero provider is one that is not known, or none.
type provider struct {
	name    string
	role    string // a role that only its servers have
	domain  string // with which the names of its servers end; "": there is none
	where   string // where its users change a setting of the server
	logical string // what they do instead of setting wal_level; "": they set it
	drops   string // when it drops a slot by itself; "": never
}

// The providers that need more than other words.
const (
	rds     = "Amazon RDS"
	aurora  = "Amazon Aurora"
	neon    = "Neon"
	patroni = "Patroni"
)

// providers returns those that can be told by a role or a host name. Aurora and Patroni show other signs: see serverFacts.provider.
func providers() []provider {
	return []provider{
		{
			name: rds, role: "rds_superuser", domain: ".rds.amazonaws.com", where: "in the parameter group of the instance",
			logical: "set rds.logical_replication = 1 in the parameter group of the instance, then reboot it",
		},
		{
			name: "Cloud SQL", role: "cloudsqlsuperuser", where: "as a database flag of the instance",
			logical: "set the database flag cloudsql.logical_decoding = on, which restarts the instance",
		},
		{
			name: "Azure", role: "azure_pg_admin", domain: ".postgres.database.azure.com", where: "under Server parameters in the portal",
			drops: "when the storage is nearly full",
		},
		{
			name: neon, role: "neon_superuser", domain: ".neon.tech", where: "through Neon's support",
			logical: "enable logical replication in the settings of the project", drops: "after about 40 hours",
		},
		{name: "Supabase", role: "supabase_admin", domain: ".supabase.co", where: "with supabase postgres-config update"},
		{name: "CloudNativePG", role: "streaming_replica", where: "under spec.postgresql.parameters of the Cluster"},
	}
}

// providerRoles returns the roles by which providers are told.
func providerRoles() (roles []string) {
	for _, p := range providers() {
		roles = append(roles, p.role)
	}
	return roles
}

// providerAt returns the provider that a host name shows. Nothing else is known of a server that refuses the login.
func providerAt(host string) provider {
	for _, p := range providers() {
		if p.domain != "" && strings.HasSuffix(host, p.domain) {
			return p
		}
	}
	return provider{}
}

// provider returns who runs the server. No service lets its users be superusers, so for a superuser the roles of a service mean nothing:
// they have come with a dump.
func (s *serverFacts) provider() provider {
	all := providers()
	byRole := slices.IndexFunc(all, func(p provider) bool { return slices.Contains(s.ProviderRoles, p.role) })
	switch {
	case s.Patroni:
		return provider{name: patroni}
	case s.Aurora:
		return provider{
			name: aurora, where: "in the parameter group of the cluster",
			logical: "set rds.logical_replication = 1 in the parameter group of the cluster, then reboot the writer",
		}
	case byRole >= 0 && !s.Superuser:
		return all[byRole]
	}
	return provider{}
}

// setting is a value that a setting of the server should have. An amount has no unit, because the forms of services take none.
type setting struct {
	name, value string
	restart     bool   // it takes effect only after a restart
	remark      string // "": none
}

// set returns the fix that changes a setting of this server.
func (s *serverFacts) set(to setting) string {
	p, remarks := s.provider(), []string{to.remark}
	if to.restart {
		remarks = []string{"then restart Postgres", to.remark}
	}
	remarks = slices.DeleteFunc(remarks, func(r string) bool { return r == "" })
	join := func(first ...string) string { return strings.Join(append(first, remarks...), "; ") }
	assign := to.name + " = " + quoteText(to.value)
	if _, err := strconv.Atoi(to.value); err == nil {
		assign = to.name + " = " + to.value
	}
	switch {
	case p.name == patroni && to.name == "synchronized_standby_slots": // with one value for all, a promoted standby would wait for itself
		return p.advice(join("in each member's Patroni config file, set " + to.name + " (under postgresql.parameters) " +
			"to the slots of the other members (on the primary: " +
			quoteText(to.value) + "), then run patronictl reload"))
	case p.name == patroni:
		return fmt.Sprintf("patronictl edit-config --pg %s # %s", quoteText(to.name+"="+to.value), join("see "+hostedPage))
	case to.name == "wal_level" && p.logical != "":
		return p.advice(p.logical)
	case p.name != "":
		return p.advice(join("set " + assign + " " + p.where))
	case slices.Contains(s.Commanded, to.name):
		return join("set "+assign+" on the command line of Postgres, because the value given there overrides ALTER SYSTEM") + "; " + orHosted
	case s.NoAlterSystem:
		return join("set "+assign+" in the server's configuration file, because ALTER SYSTEM is disabled") + "; " + orHosted
	}
	reload := "\nSELECT pg_reload_conf();" // a line of its own: psql -c makes a transaction of two statements, and ALTER SYSTEM runs in none
	if to.restart {
		reload = ""
	}
	return fmt.Sprintf("ALTER SYSTEM SET %s;%s -- %s", assign, reload, strings.Join(append(remarks, orHosted), "; "))
}

// advice returns a fix in words that holds at this provider.
func (p provider) advice(text string) string {
	return fmt.Sprintf("%s: %s; see %s", p.name, text, hostedPage)
}

// grantsReplication reports whether the right to replicate is a role's membership. At Amazon, nobody may give a role the attribute REPLICATION.
func (p provider) grantsReplication() bool { return p.name == rds || p.name == aurora }

// grantReplication returns the statement that lets a role replicate.
func (p provider) grantReplication(role string) string {
	if p.grantsReplication() {
		return fmt.Sprintf("GRANT rds_replication TO %s;", quoteName(role))
	}
	return fmt.Sprintf("ALTER ROLE %s REPLICATION; -- %s", quoteName(role), orHosted)
}

// createRole returns the statements that create a role that may replicate.
func (p provider) createRole(role string) string {
	if p.grantsReplication() {
		return fmt.Sprintf("CREATE ROLE %s LOGIN PASSWORD '...'; %s", quoteName(role), p.grantReplication(role))
	}
	return fmt.Sprintf("CREATE ROLE %s LOGIN REPLICATION PASSWORD '...'; -- %s", quoteName(role), orHosted)
}
