package setup

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/api/client"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/sink/kafka"
	"github.com/kafkasync/kafkasync/source"
)

// correctSlotFinding corrects the finding about the replication slot by looking at
// data_dir, because Postgres does not know who owns a slot. Two cases need a correction:
//
// The slot exists, but no node has ever used data_dir. The slot may belong to another client, so
// the other nodes are asked: see unknownSlotFinding. The exception is a slot that Patroni has
// created for the pipeline (P39).
//
// The slot is missing, but data_dir has been used. If the pipeline has run before, its unread
// changes were lost with the slot.
func correctSlotFinding(
	found []kafkasync.Finding, p config.Pipeline, dataDir string, others func() (*api.Status, error),
) []kafkasync.Finding {
	at := slices.IndexFunc(found, func(f kafkasync.Finding) bool {
		return f.ID == finding.SlotOwner && f.Severity == kafkasync.SeverityOK
	})
	if at < 0 || hasFinding(found, finding.PatroniSlot) {
		return found
	}

	nodes, err := nodeDirs(dataDir)
	if err != nil {
		return found // data_dir is unreadable for this user, which C02 reports
	}

	// Finding P16 reports the health of a slot, so it appears only if the slot exists.
	exists := hasFinding(found, finding.SlotHealth)
	used := len(nodes) > 0
	switch {
	case exists && !used:
		found[at] = unknownSlotFinding(p, dataDir, others)
		if found[at].Severity == kafkasync.SeverityError {
			// P07 would take the slot for ours, and report that its publication was dropped.
			found = slices.DeleteFunc(found, func(f kafkasync.Finding) bool { return f.ID == finding.Publication })
		}
	case !exists && used && !hasFinding(found, finding.SlotPosition): // P18 is reported only if a running node was queried
		found[at] = finding.Warning(finding.SlotOwner,
			fmt.Sprintf("slot %s does not exist, but data_dir %s contains state from an earlier run", p.Postgres.Slot, dataDir),
			"if this pipeline has run before, its unread changes were lost with the slot, and the tables have to be resent; "+
				"if the pipeline is new, 'kafkasync run' creates the slot",
			fmt.Sprintf("if source.postgres.url or source.postgres.slot was changed by mistake, restore the old value\n"+
				"otherwise start kafkasync; if the pipeline does not recover automatically, run 'kafkasync recover %s --new-slot'; "+
				"the missed changes are recorded as gaps", p.Name))
	}
	return found
}

// unknownSlotFinding returns the finding for an existing slot when no node has used data_dir yet.
// If the other nodes have a checkpoint for the pipeline, the slot belongs to the cluster, and this
// node is merely new or has lost its data. Dropping the slot would then lose changes, so the
// finding suggests dropping it only if there is no checkpoint.
func unknownSlotFinding(p config.Pipeline, dataDir string, others func() (*api.Status, error)) kafkasync.Finding {
	f := kafkasync.Finding{ID: finding.SlotOwner, Severity: kafkasync.SeverityError}
	slot := p.Postgres.Slot

	status, err := others()
	if err != nil {
		f.What = fmt.Sprintf("slot %s exists, but may belong to another client: data_dir %s contains no state, "+
			"and no other node could be asked whether the cluster owns the slot", slot, dataDir)
		_, fault := kafkasync.FaultOf(err)
		f.Why = fault.What
		f.Fix = fmt.Sprintf("start the other nodes, and run 'kafkasync check' again\n"+
			"if the cluster is new, set source.postgres.slot and source.postgres.publication to unused names\n"+
			"to take over the slot instead, start kafkasync and run 'kafkasync recover %s --adopt-slot', "+
			"which records a gap (missed changes) for each table", p.Name)
		return f
	}

	if slices.ContainsFunc(status.Pipelines, func(other api.Pipeline) bool { return other.Name == p.Name && other.Position != "" }) {
		return finding.OK(finding.SlotOwner,
			fmt.Sprintf("slot %s belongs to the cluster; this node receives the cluster's state when it starts", slot))
	}

	f.What = fmt.Sprintf("slot %s exists, but data_dir %s has no record that kafkasync created it", slot, dataDir)
	f.Why = "the node will not use this slot: another client or an earlier installation may have consumed changes, " +
		"which would then be missing"
	f.Fix = fmt.Sprintf("set data_dir to the data directory of the node that created the slot\n"+
		"or set source.postgres.slot and source.postgres.publication to unused names\n"+
		"or, if nobody needs the slot: SELECT pg_drop_replication_slot('%s');\n"+
		"or, if the slot belongs to this pipeline, start kafkasync and run 'kafkasync recover %s --adopt-slot', "+
		"which records a gap (missed changes) for each table", slot, p.Name)
	return f
}

// fetchStatusFromPeers fetches the cluster status from the other configured nodes. It returns an
// empty status if no other node is configured.
func fetchStatusFromPeers(ctx context.Context, cfg *config.Config) (*api.Status, error) {
	addresses := otherHTTPAddresses(cfg)
	if len(addresses) == 0 {
		return &api.Status{}, nil
	}

	node, err := client.New(cfg.HTTP, addresses...)
	if err != nil {
		return nil, err
	}

	// Require a leader. A node that knows no leader may not have the cluster's state yet.
	status, err := node.LeaderStatus(ctx)
	return &status, err
}

// topicCollector collects the topics of all pipelines, and merges those that several pipelines
// share.
type topicCollector struct {
	all []kafka.Topic
	at  map[string]int // by name
	by  []route.PipelineTopics

	pipelines []string // all configured pipelines
}

func (t *topicCollector) add(pipeline string, found []route.Topic, small map[string]bool) {
	t.by = append(t.by, route.PipelineTopics{Pipeline: pipeline, Topics: found})
	for _, f := range found {
		i, known := t.at[f.Name]
		if !known {
			i = len(t.all)
			t.at[f.Name] = i
			t.all = append(t.all, kafka.Topic{Name: f.Name, Small: small[f.Name]})
		}

		if !f.Shared {
			t.all[i].Pipelines = t.pipelines
		}
		t.all[i].Delay = max(t.all[i].Delay, f.Delay)
		t.all[i].Tombstones = t.all[i].Tombstones || f.Tombstones
		t.all[i].Truncates = t.all[i].Truncates || f.Truncates
	}
}

// sharedTopicWarnings returns a warning for each set of pipelines whose messages consumers could
// confuse. The check cannot run when the config file is parsed, because the topics of a wildcard
// rule depend on which tables exist in the database.
func (t *topicCollector) sharedTopicWarnings(cfg *config.Config) (found []kafkasync.Finding) {
	if cfg.Embedded { // only stores read the topics
		return nil
	}

	for _, mixed := range route.FindMixedTopics(t.by) {
		found = append(found, finding.WarningOf(finding.SharedTopic, api.MixedTopicsWarning(mixed.Pipelines, mixed.Topics)))
	}
	return found
}

// gapFindings returns the findings for a pipeline's gaps that no backfill will close automatically.
// Tables whose initial snapshot is turned off get one finding, and tables with lost changes get
// another.
func gapFindings(status *api.Status, pipeline string) []Finding {
	var unsent, lost []api.Gap
	for _, g := range status.Gaps {
		switch {
		case g.Pipeline != pipeline || !g.NeedsManualBackfill():
		case g.Kind == source.GapInitial:
			unsent = append(unsent, g)
		default:
			lost = append(lost, g)
		}
	}

	var found []Finding
	add := func(severity kafkasync.Severity, what, why string, gaps []api.Gap) {
		if len(gaps) == 0 {
			return
		}

		tables, fixes := describeGapsAndFixes(gaps)
		f := kafkasync.Finding{
			ID:       finding.Gaps,
			Severity: severity,
			What:     what + tables,
			Why:      why,
			Fix:      fixes,
		}
		found = append(found, Finding{Finding: f, Pipeline: pipeline})
	}

	add(kafkasync.SeverityWarning, "changes to these tables were missed, and will not be backfilled automatically: ",
		"consumers lack these changes until the table is resent", lost)
	add(kafkasync.SeverityOK, "the rows that existed in these tables before the pipeline first started were never published: ",
		"consumers have only the rows that have changed since the pipeline first started", unsent)
	return found
}

// describeGapsAndFixes returns the distinct tables of the gaps, and the commands that backfill
// them.
func describeGapsAndFixes(gaps []api.Gap) (tables, fixes string) {
	const maxListed = 20
	var names, commands []string
	for _, g := range gaps {
		if !slices.Contains(names, g.Table) {
			names = append(names, g.Table)
			commands = append(commands, g.Fix)
		}
	}

	if more := len(names) - maxListed; more > 0 {
		names = append(names[:maxListed], fmt.Sprintf("and %d more", more))
		commands = append(commands[:maxListed], "kafkasync status # lists the remaining tables")
	}
	return strings.Join(names, ", "), strings.Join(commands, "\n")
}
