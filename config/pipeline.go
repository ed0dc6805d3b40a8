package config

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/dburl"
	"github.com/kafkasync/kafkasync/source/mysql"
)

var (
	// A pipeline's name becomes part of its default replication slot name.
	pipelineNames = regexp.MustCompile(`^[a-z0-9_]{1,40}$`)
	slotNames     = regexp.MustCompile(`^[a-z0-9_]{1,63}$`)
)

const pipelinesFix = "write pipelines: as a list, in which each entry has name, source and tables"

func (r *reader) readPipelines(o *yamlMapping, cfg *Config) []Pipeline {
	f, ok := o.get("pipelines")
	if !ok {
		return nil
	}
	entries, _ := r.readList(f, pipelinesFix)

	// What the earlier pipelines use.
	names := map[string]bool{}
	taken := usedReplicationIDs{slots: map[string]string{}, nodes: max(1, len(cfg.Cluster.Nodes))}
	routes := &allPipelineRules{delays: map[string]bool{}}

	// Stores need no rules. Nor do commands such as 'pipeline drop', which follows the last store.
	_, hasStores := o.get("stores")
	needsRules := !hasStores && (r.isKeyNeeded == nil || r.isKeyNeeded("pipelines.tables"))

	pipelines := make([]Pipeline, 0, len(entries))
	for _, entry := range entries {
		p := r.readMapping(entry)
		name := r.readPipelineName(p, names)
		c := Pipeline{Name: name.value}
		r.readSource(p, name, cfg.Name, &c, &taken)

		c.Encoding.MySQL = c.MySQL.Flavour != ""
		c.Encoding.BigintAsString = p.readEnum("bigint") == "string"
		c.Encoding.BinaryAsBase64 = p.readEnum("binary") == "base64"

		c.Backfill = p.readBackfill()
		c.BackgroundShare = p.readBackgroundShare()
		c.RepeatShare = cmp.Or(p.readShare("repeat_share"), 0.08)
		c.ByHand = p.readEnum("recover") == "manual"
		r.readLoadLimits(p, &c)

		// Postgres logs its cascades, so the key does nothing there.
		if mode := p.readEnum("cascades"); c.Encoding.MySQL {
			c.MySQL.Cascades = map[string]mysql.CascadeMode{"follow": mysql.CascadesFollow, "off": mysql.CascadesOff}[mode]
			c.MySQL.NoBackfills = c.Backfill.Mode == "off"
		}

		const fix = "list the tables to capture, such as - match: public.*"
		if needsRules {
			p.requireKey("tables", fix+"; or, to remove the last store, write stores: []")
		}
		if f, ok := p.get("tables"); ok {
			var systemSchemas []string
			if c.Encoding.MySQL {
				systemSchemas = mysql.SystemSchemas()
			}

			c.Rules = r.readTableRules(f, fix, name, systemSchemas, routes)
			if c.Rules != nil && needsRules && !slices.ContainsFunc(c.Rules, func(one route.Rule) bool { return !one.Skip }) {
				r.reportProblem(f.key, f.path+" captures no table, because all of its rules have skip: true", "add a rule without skip: true")
			}
		}

		pipelines = append(pipelines, c)
	}

	topics := &cfg.Kafka.Topics
	for _, one := range routes.all {
		topics.Delay = max(topics.Delay, one.rule.Delay)
	}
	r.checkSharedTopics(routes)
	r.rejectDelayOnCompactedTopic(topics, routes)
	return pipelines
}

func (r *reader) readPipelineName(p *yamlMapping, names map[string]bool) scalarValue {
	name, ok := p.readString("name")
	if !ok {
		return name
	}

	if !pipelineNames.MatchString(name.value) {
		r.reportProblem(name.at, fmt.Sprintf("the pipeline name %s is invalid", name.quoted), "use 1 to 40 characters from a-z, 0-9 and _")
	}
	if names[name.value] {
		r.reportProblem(name.at, fmt.Sprintf("two pipelines are named %s", name.quoted), "give each pipeline a unique name")
	}
	names[name.value] = true
	return name
}

// usedReplicationIDs collects replication slots and MySQL server ids while the pipelines in the
// config file are parsed, so that no two pipelines use the same one.
type usedReplicationIDs struct {
	nodes int // how many nodes the cluster has
	// slots maps a server and replication slot to the pipeline that uses it. If two pipelines read
	// one slot, each misses the changes that the other gets.
	slots   map[string]string
	readers []mysqlServerIDRange
}

const sourceFix = "write source: {postgres: {url: postgres://USER@HOST/DATABASE}}; " +
	"for MySQL or MariaDB, use the key mysql or mariadb, and url: mysql://USER@HOST/"

// readSource reads a pipeline's database connection settings into c. clusterName is the top-level
// name in the config file, from which the default MySQL server id is derived.
func (r *reader) readSource(p *yamlMapping, name scalarValue, clusterName string, c *Pipeline, taken *usedReplicationIDs) {
	s, ok := p.readSection("source")
	if !ok {
		return
	}

	var chosen []field
	for _, kind := range s.spec.childNames() {
		if f, ok := s.get(kind); ok {
			chosen = append(chosen, f)
		}
	}

	switch {
	case s.notAMapping:
	case len(chosen) == 0:
		r.reportProblem(s.at, s.path+" names no database", sourceFix)
	case len(chosen) > 1:
		r.reportProblem(chosen[1].key, s.path+" names more than one database",
			"keep one database, and add a separate pipeline for each of the others")
	case chosen[0].key.Value == "postgres":
		c.Postgres = r.readPostgres(chosen[0], name)
		r.reserveReplicationSlot(chosen[0], c, taken)
	default:
		r.readMySQL(chosen[0], clusterName, c, taken)
	}
}

func (r *reader) reserveReplicationSlot(f field, c *Pipeline, taken *usedReplicationIDs) {
	db, err := parseSourceURL(c.Postgres.URL, dburl.Postgres)
	if err != nil {
		return
	}

	slot := strings.ToLower(db.Hosts()) + " " + c.Postgres.Slot
	if before, ok := taken.slots[slot]; ok && before != c.Name {
		r.reportConflict(f.key, "two pipelines use the same replication slot on the same server",
			"give each pipeline its own slot, or omit slot to use the default name")
	}
	taken.slots[slot] = c.Name
}

// Backfill holds a pipeline's settings for publishing existing rows.
type Backfill struct {
	// Mode is "all" (default: take the initial snapshot, and republish tables after missed
	// changes), "gaps" (only republish after missed changes) or "off".
	Mode string
	Rate int // maximum rows per second; 0: no limit; default 20000
}

// defaultBackfillRate is in rows per second. It is high enough to publish a million rows in under a
// minute, and low enough not to overload the primary, from which consumers load each row.
const defaultBackfillRate = 20_000

func (m *yamlMapping) readBackfill() Backfill {
	b := Backfill{Mode: "all", Rate: defaultBackfillRate}
	if t, ok := m.readString("backfill"); ok {
		b.Mode = t.value
		if modes := m.spec.child("backfill").words; !slices.Contains(modes, t.value) {
			m.reportInvalidValue("backfill", t, "write one of "+strings.Join(modes, ", ")+"; all is the default")
		}
	}

	if t, ok := m.readString("backfill_rate"); ok {
		n, err := strconv.ParseInt(t.value, 10, 32)
		b.Rate = int(n)
		if t.value != "max" && (err != nil || n < 1) {
			m.reportInvalidValue("backfill_rate", t, "write a number of rows per second, such as 20000, or max for no limit")
		}
	}
	return b
}
