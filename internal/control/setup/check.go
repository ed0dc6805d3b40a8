package setup

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/delayer"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/api/client"
	"github.com/kafkasync/kafkasync/internal/control/database"
	"github.com/kafkasync/kafkasync/internal/control/installation"
	"github.com/kafkasync/kafkasync/internal/datapath/credential"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/sink/kafka"
	"github.com/kafkasync/kafkasync/source"
)

// Check checks this machine and every server in the config. If no node of a cluster is selected,
// it checks only whether this machine reaches the nodes.
func Check(ctx context.Context, cfg *config.Config) ([]Finding, error) {
	checkNodes, addresses := checkDataDirAndAddresses, []string(nil)
	if cfg.NodeID == "" && len(cfg.Cluster.Nodes) > 1 {
		checkNodes, addresses = checkClusterFromOutside, otherHTTPAddresses(cfg)
	}

	machine, answers := checkNodes(ctx, cfg)
	findings := inPipeline("", append(machine, checkPasswordsForLineBreaks(cfg)...))

	running := &api.Status{}
	if answers {
		// If the status cannot be fetched, the checkpoint check reports the error.
		if status, err := fetchStatus(ctx, cfg.HTTP, addresses...); err == nil {
			running = status
		}
	}

	others := sync.OnceValues(func() (*api.Status, error) { return fetchStatusFromPeers(ctx, cfg) })
	wanted := topicCollector{at: map[string]int{}, pipelines: database.PipelineNames(cfg)}
	for _, p := range cfg.Pipelines {
		router, err := route.New(p.Name, p.Rules, p.Encoding)
		if err != nil {
			return nil, fmt.Errorf("reading the table rules of pipeline %s: %w", p.Name, err)
		}

		seen := newRecordingRouter(router)
		var opts database.CheckOptions
		if answers {
			opts.Checkpoint = checkpointFetcher(cfg.HTTP, p.Name, addresses...)
			opts.ClaimedSlot = claimedSlot(running, p.Name)
		}

		ofSource := correctSlotFinding(checkSource(ctx, cfg, p, seen, opts), p, cfg.DataDir, others)
		findings = append(findings, inPipeline(p.Name, ofSource)...)
		findings = append(findings, inPipeline(p.Name, checkCredentials(ctx, cfg, p, seen))...)
		findings = append(findings, inPipeline(p.Name, database.CheckSchemas(ctx, cfg, p, router, seen.tables))...)
		findings = append(findings, gapFindings(running, p.Name)...)

		found, err := router.Topics(seen.tables)
		for _, problem := range splitErrors(err) {
			findings = append(findings, Finding{Finding: kafkasync.FindingOf(finding.TopicAccess, problem), Pipeline: p.Name})
		}
		small, _ := database.SmallTopicsOf(ctx, cfg, p, router, found) // checkSource reports an unreachable database
		wanted.add(p.Name, found, slicesx.Set(small))
	}

	ofKafka := inPipeline("", append(wanted.sharedTopicWarnings(cfg), checkKafka(ctx, cfg, wanted.all, running)...))
	return slices.Concat(findings, ofKafka, delayerFindings(running), checkStores(ctx, cfg, running), storeLagFindings(running)), nil
}

// checkKafka checks the brokers and topics. It does not contact the embedded broker, which has no
// settings and exists only while the node runs.
func checkKafka(ctx context.Context, cfg *config.Config, topics []kafka.Topic, running *api.Status) []kafkasync.Finding {
	if !cfg.Embedded {
		found := kafka.Check(ctx, cfg.Kafka, topics, consumerGroups(cfg, topics)...)

		responds := slices.ContainsFunc(found, func(f kafkasync.Finding) bool {
			return f.ID == finding.Brokers && f.Severity == kafkasync.SeverityOK
		})
		if responds && hasNeverRun(cfg, running) {
			found = append(found, checkFirstStart(ctx, cfg, topics)...)
		}
		return found
	}

	f := finding.OK(finding.Brokers, "the node uses the embedded broker, which only the stores of this node can read")
	if len(cfg.Stores) == 0 && cfg.StoresProblem == nil {
		f.Severity = kafkasync.SeverityWarning
		f.What = "the node uses the embedded broker, but the config file defines no stores"
		f.Why = "the messages go unused, because no consumer outside the node can read the topics"
		f.Fix = "add a store, or replace 'kafka: embedded' with 'kafka: {brokers: [HOST:PORT]}'"
	}
	return []kafkasync.Finding{f}
}

// checkFirstStart finds the name and the topics that another owner has.
func checkFirstStart(ctx context.Context, cfg *config.Config, topics []kafka.Topic) []kafkasync.Finding {
	var unshared []string
	for _, t := range topics {
		if t.Pipelines != nil {
			unshared = append(unshared, t.Name)
		}
	}

	reader := kafka.NewRecords(cfg.Kafka, cfg.Name)
	defer reader.Close()
	return installation.CheckFirstStart(ctx, reader, cfg.Name, unshared)
}

// consumerGroups returns the groups of the delayer and the stores. The name of a store's group
// changes with each reindex.
func consumerGroups(cfg *config.Config, topics []kafka.Topic) (groups []kafka.GroupFamily) {
	if at := slices.IndexFunc(topics, func(t kafka.Topic) bool { return t.Delay > 0 }); at >= 0 {
		groups = append(groups, kafka.GroupFamily{
			Name:   delayer.ConsumerGroupName(cfg.Name, topics[at].Delay),
			Prefix: cfg.Name + "-delayer-",
			Risk:   "no delay messages are sent",

			SessionTimeout: delayer.SessionTimeout(cfg.Kafka.Properties),
		})
	}

	if len(cfg.Stores) > 0 {
		prefix := cfg.Name + "-store-"
		groups = append(groups, kafka.GroupFamily{
			Name:   prefix + cfg.Stores[0].Name + "-check",
			Prefix: prefix,
			Risk:   "a store cannot start its initial load, or a reindex",
		})
	}
	return groups
}

// delayerFindings repeats the errors of the running nodes' delayers. Only a real member learns of
// some refusals, such as that of a full group.
func delayerFindings(running *api.Status) (found []Finding) {
	for _, d := range running.Delays {
		if d.Error == "" {
			continue
		}

		fault := d.AsFault()
		f := Finding{Finding: finding.Warning(finding.DelayerGroup,
			"delay messages are blocked: "+fault.Summary(),
			fault.Risk,
			fault.Fix)}
		if !slices.ContainsFunc(found, func(other Finding) bool { return other.What == f.What }) {
			found = append(found, f)
		}
	}
	return found
}

// fetchStatus returns the status from the nodes at addresses, by default the configured one.
func fetchStatus(ctx context.Context, cfg config.HTTP, addresses ...string) (*api.Status, error) {
	cfg.ReadToken = cmp.Or(cfg.ReadToken, cfg.Token) // errors and fixes need a token

	node, err := client.New(cfg, addresses...)
	if err != nil {
		return nil, err
	}

	a, err := node.Status(ctx)
	if err != nil {
		return nil, err
	}
	return &a.Status, nil
}

// checkpointFetcher returns a function that fetches a pipeline's position from the nodes at
// addresses, by default the configured one.
func checkpointFetcher(cfg config.HTTP, pipeline string, addresses ...string) func(context.Context) (source.Position, error) {
	return func(ctx context.Context) (source.Position, error) {
		node, err := client.New(cfg, addresses...)
		if err != nil {
			return "", err
		}

		// Ask the leader, because a follower's checkpoint may be behind the slot's confirmed
		// position. The check would then wrongly conclude that another client had read the slot.
		status, err := node.LeaderStatus(ctx)
		if err != nil {
			return "", err
		}

		at := slices.IndexFunc(status.Pipelines, func(p api.Pipeline) bool { return p.Name == pipeline })
		if at < 0 {
			return "", fmt.Errorf("the running node was started with a different config file, which has no pipeline %s", pipeline)
		}
		return source.Position(status.Pipelines[at].Position), nil
	}
}

// claimedSlot returns the slot that a running node shows for a pipeline, or nil if it does not have
// the pipeline.
func claimedSlot(running *api.Status, pipeline string) *string {
	for _, p := range running.Pipelines {
		if p.Name == pipeline {
			return &p.Slot
		}
	}
	return nil
}

// recordingRouter is a Router that records the tables it captures during a database check. That
// list is needed to expand a wildcard rule, such as public.*, into topics.
type recordingRouter struct {
	*route.Router

	tables []string
	// withCredentialColumn lists the tables that have a wanted column with a credential's name.
	withCredentialColumn []string
}

func newRecordingRouter(router *route.Router) *recordingRouter {
	return &recordingRouter{Router: router}
}

// Captures reports whether the pipeline's rules capture the table, and if so adds it to r.tables.
func (r *recordingRouter) Captures(table string) bool {
	captured := r.Router.Captures(table)
	if captured {
		r.tables = append(r.tables, table)
	}
	return captured
}

// WantedColumns returns the columns that the rules want, and notes a table that may publish a
// credential.
func (r *recordingRouter) WantedColumns(table string, columns, primaryKey []string) ([]string, error) {
	wanted, err := r.Router.WantedColumns(table, columns, primaryKey)
	if slices.ContainsFunc(wanted, credential.IsColumn) {
		r.withCredentialColumn = append(r.withCredentialColumn, table)
	}
	return wanted, err
}
