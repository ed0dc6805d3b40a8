package main

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"
	"github.com/spf13/cobra"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/api/client"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/sink/kafka"
	"github.com/kafkasync/kafkasync/source"
)

// groupTimeout limits the total time of one operation on a consumer group, such as fetching its
// lag, however many requests the operation needs.
const groupTimeout = 30 * time.Second

const newFlagUsage = "accept a consumer whose group does not exist yet"

func newConsumerCmd() *cobra.Command {
	return newParentCmd("consumer", "Show a consumer's lag, explain a stale row, reset its offsets, or resend its rows", "",
		"  kafkasync consumer lag indexer\n  kafkasync consumer reset indexer --to earliest",
		newConsumerLagCmd(), newConsumerExplainCmd(), newConsumerResetCmd(), newConsumerSkipCmd(), newConsumerRebuildCmd(), newConsumerForgetCmd())
}

// consumerGroupFlags holds the flags of a command about a consumer group.
type consumerGroupFlags struct {
	file            string
	brokers, topics []string
	asJSON          bool
}

// addKafkaFlags adds the flags that say how to reach Kafka.
func (g *consumerGroupFlags) addKafkaFlags(cmd *cobra.Command) {
	addConfigFlagWithDefaultPaths(cmd, &g.file)
	cmd.Flags().StringSliceVar(&g.brokers, "brokers", nil, "connect to Kafka at `HOST:PORT,...`; "+
		"the Kafka settings of the config file then apply only if -c is given")
}

func (g *consumerGroupFlags) addFlags(cmd *cobra.Command) {
	g.addKafkaFlags(cmd)
	cmd.Flags().StringSliceVar(&g.topics, "topic", nil, "limit the command to `TOPIC,...` (default: "+
		"all topics that the consumer has started to read)")
	cmd.Flags().BoolVar(&g.asJSON, "json", false, "print a JSON array")
}

// consumerConfig builds the consumer.Config of the named group from the flags and the config file.
func (g *consumerGroupFlags) consumerConfig(cmd *cobra.Command, name string) (consumer.Config, error) {
	c := consumer.Config{Name: name, Brokers: g.brokers, Topics: g.topics}
	if len(g.brokers) > 0 && !cmd.Flags().Changed("config") {
		return c, nil
	}

	cfg, err := loadKafkaConfig(cmd, g.file, g.brokers)
	if err != nil {
		return c, err
	}
	c.Kafka = cfg.Kafka.Properties
	c.Token = cfg.Kafka.Token
	if len(c.Brokers) == 0 {
		c.Brokers = cfg.Kafka.Brokers
	}
	return c, nil
}

// fetchLag returns the lag in the requested topics, by default in all topics for which the consumer
// has committed offsets.
func (g *consumerGroupFlags) fetchLag(
	ctx context.Context, cmd *cobra.Command, name string,
) (consumer.Config, []consumer.PartitionLag, error) {
	c, err := g.consumerConfig(cmd, name)
	if err != nil {
		return c, nil, err
	}
	if len(g.topics) == 0 {
		if c.Topics, err = topicsWithCommittedOffsets(ctx, c); err != nil {
			return c, nil, err
		}
	}

	all, err := consumer.Lag(ctx, c)
	if len(all) > 0 {
		err = nil // only some partitions have no leader, and the output marks them
	}
	return c, all, err
}

// topicsWithCommittedOffsets returns the topics for which a consumer has committed offsets. It does
// not query other topics, because one of them may have no leader.
func topicsWithCommittedOffsets(ctx context.Context, c consumer.Config) ([]string, error) {
	cfg := kafka.Config{Brokers: c.Brokers, Properties: c.Kafka, Token: c.Token}
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()

	// Check the connection first: if Kafka rejects the credentials, the request below just times
	// out without giving the reason.
	if err := kafka.CheckBrokersReachable(ctx, cfg); err != nil {
		return nil, err
	}

	groups := kafka.NewGroups(cfg)
	defer groups.Close()
	names, err := groups.Topics(ctx, c.Name)
	switch {
	case rdkafka.IsCode(err, ck.ErrGroupAuthorizationFailed):
		return nil, &kafkasync.Fault{
			What: "Kafka does not allow kafkasync to describe the consumer group " + c.Name,
			Err:  err,
			Fix:  rdkafka.FormatACLGrantCommand(c.Brokers, c.Kafka, quote.Flag("--group", c.Name)+" --operation Describe"),
		}
	case err != nil:
		return nil, err
	case len(names) == 0:
		return nil, &kafkasync.Fault{
			What: fmt.Sprintf("the consumer group %s has no committed offsets", c.Name),
			Fix: "check that the name is the consumer's group id (consumer.Config.Name in the Go library); " +
				"if the consumer is new, name the topics with --topic",
		}
	}
	return names, nil
}

func newConsumerLagCmd() *cobra.Command {
	var g consumerGroupFlags

	cmd := &cobra.Command{
		Use:   "lag NAME",
		Short: "Print a consumer's lag in each partition",
		Long: `Prints the lag, in offsets, of each partition that the consumer has started to read. The
command does not join the consumer group.

kafkasync sends delay messages with its own consumer groups, such as
kafkasync-delayer-300000. It is normal for those groups to lag by the length of the delay.`,
		Example: `  kafkasync consumer lag indexer
  kafkasync consumer lag indexer --topic products --json`,
		Args:              requireArgs("NAME"),
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, args []string) error {
			ctx, cancel := context.WithTimeout(cmd.Context(), groupTimeout)
			defer cancel()
			_, all, err := g.fetchLag(ctx, cmd, args[0])
			if err != nil {
				return err
			}

			if err := g.printLag(cmd, all); err != nil {
				return err
			}
			if slices.ContainsFunc(all, isLeaderless) {
				return errReported
			}
			return nil
		},
	}

	g.addFlags(cmd)
	return cmd
}

func newConsumerResetCmd() *cobra.Command {
	var g consumerGroupFlags
	var to, address string
	var yes, isNew, rebuild bool

	cmd := &cobra.Command{
		Use:   "reset NAME",
		Short: "Reset a consumer's offsets",
		Long: `Resets the offsets of a consumer to the earliest available message, to the end of the
topic, or to the first message published at or after a given time. Stop all processes of
the consumer first. Without --yes, the command only prints the consumer's lag.

With --to latest --rebuild, the consumer gets each row once instead of the skipped
messages, as soon as it runs again. No change or delete is lost, even if the command is
interrupted. It applies to the topics with more unread messages than rows, or to those
of --topic, and refuses any consumer but a Sync of the Go library that has Stale.`,
		Example: `  kafkasync consumer reset indexer --to earliest --yes
  kafkasync consumer reset indexer --to latest --rebuild --yes
  kafkasync consumer reset indexer --to 2026-11-30T08:00:00Z --topic products --yes`,
		Args:              requireArgs("NAME"),
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, args []string) error {
			start, err := parseResetPosition(to)
			if err != nil {
				return err
			}

			ctx, cancel := context.WithTimeout(cmd.Context(), groupTimeout)
			defer cancel()
			switch {
			case rebuild && to != "latest":
				return usageErrorf("--rebuild needs --to latest")
			case rebuild:
				return g.skipBacklog(ctx, cmd, args[0], address, yes)
			}

			c, all, err := g.fetchLag(ctx, cmd, args[0])
			if err != nil {
				return err
			}
			if !isNew {
				if fault := kafka.RefuseUnknownGroup(ctx, kafka.Config{Brokers: c.Brokers, Properties: c.Kafka, Token: c.Token}, c.Name); fault != nil {
					return fault
				}
			}

			if !yes {
				if err := g.printLag(cmd, all); err != nil {
					return err
				}
				cmd.PrintErrln("Nothing was changed. Repeat the command with --yes to apply it.")
				return errReported
			}

			c.Topics = topicsOf(all)
			if all, err = consumer.Reset(ctx, c, start); err != nil {
				return err
			}
			return g.printLag(cmd, all)
		},
	}

	g.addFlags(cmd)
	cmd.Flags().StringVar(&to, "to", "", "`POSITION` to resume from: earliest, latest, or a time such as 2026-11-30T08:00:00Z")
	cmd.Flags().BoolVar(&rebuild, "rebuild", false, "with --to latest: resend all rows in place of the skipped messages")
	cmd.Flags().StringVar(&address, "address", "", "with --rebuild: connect to the node at `HOST:PORT`")
	cmd.Flags().BoolVar(&isNew, "new", false, newFlagUsage)
	cmd.Flags().BoolVar(&yes, "yes", false, yesFlagUsage)
	return cmd
}

func parseResetPosition(to string) (consumer.Start, error) {
	switch to {
	case "earliest":
		return consumer.Earliest(), nil
	case "latest":
		return consumer.Latest(), nil
	}

	at, err := time.Parse(time.RFC3339, to)
	if err != nil || at.UnixMilli() <= 0 {
		return consumer.Start{}, usageErrorf("--to must be earliest, latest, or a time such as 2026-11-30T08:00:00Z, not %q", to)
	}
	return consumer.At(at), nil
}

func topicsOf(all []consumer.PartitionLag) []string {
	return slicesx.Distinct(slicesx.Map(all, func(p consumer.PartitionLag) string { return p.Topic }))
}

func isLeaderless(p consumer.PartitionLag) bool { return p.End < 0 }

// partitionLagJSON is the --json form of a partition's lag. Done is -1 if the consumer has
// committed nothing. If the partition has no leader, Begin and End are -1. Lag is then 0, so that
// it does not distort the total lag of the other partitions.
type partitionLagJSON struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Begin     int64  `json:"begin"`
	Done      int64  `json:"done"`
	End       int64  `json:"end"`
	Lag       int64  `json:"behind"`
}

func (g *consumerGroupFlags) printLag(cmd *cobra.Command, all []consumer.PartitionLag) error {
	if g.asJSON {
		return writeJSON(cmd.OutOrStdout(), slicesx.Map(all, func(p consumer.PartitionLag) partitionLagJSON {
			return partitionLagJSON{p.Topic, p.Partition, p.Begin, p.Done, p.End, p.Behind()}
		}))
	}

	rows := [][]string{{"TOPIC", "PARTITION", "DONE", "END", "BEHIND"}}
	var sum int64
	leaderless := 0
	for _, p := range all {
		done := "not started"
		end := strconv.FormatInt(p.End, 10)
		behind := strconv.FormatInt(p.Behind(), 10)
		if p.Done >= 0 {
			done = strconv.FormatInt(p.Done, 10)
		}
		if isLeaderless(p) {
			end, behind = "no leader", "not known"
			leaderless++
		}
		rows = append(rows, []string{p.Topic, strconv.Itoa(int(p.Partition)), done, end, behind})
		sum += p.Behind()
	}
	if err := writeTable(cmd.OutOrStdout(), rows); err != nil {
		return err
	}

	messages := human.PluralizeWithoutCommas(int(sum), "message")
	text := messages + " in " + human.PluralizeWithoutCommas(len(all), "partition")
	if leaderless > 0 {
		text = "at least " + messages + "; the lag is unknown in " + human.PluralizeWithoutCommas(leaderless, "partition") + " without a leader"
	}
	_, err := fmt.Fprintf(cmd.OutOrStdout(), "\nTotal lag: %s.\n", text)
	return err
}

func newConsumerRebuildCmd() *cobra.Command {
	var g consumerGroupFlags
	var address string
	var rate int
	var follow, isNew bool

	cmd := &cobra.Command{
		Use:   "rebuild NAME",
		Short: "Resend all rows of a consumer's tables to that consumer",
		Long: `Starts a backfill of every table whose topic the consumer has started to read. The
messages are addressed to this consumer; other consumers skip them if they use the Go
library. The consumer receives a message for every row. If the consumer sets Sync.Stale
(Go library), it also removes the rows that no longer exist, unless the delete guard
is withholding their deletes. If a rebuild is still unfinished, it starts over.`,
		Example: `  kafkasync consumer rebuild indexer-2 --watch
  kafkasync consumer rebuild indexer-2 --new --topic products --rate 5000`,
		Args:              requireArgs("NAME"),
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, args []string) error {
			node, err := newNodeClient(cmd, g.file, address, "http.token")
			if err != nil {
				return err
			}
			requests, err := g.backfillRequestsForConsumer(cmd, args[0], node)
			if err != nil {
				return err
			}

			var begun []api.Backfill
			for _, request := range requests {
				request.Rate = rate
				request.New = isNew
				result, err := node.Execute(cmd.Context(), "/api/backfills", request)
				if err != nil {
					return err
				}
				printWarning(cmd, &result)
				begun = append(begun, result.Backfills...)
			}

			switch {
			case follow:
				return g.watchBackfillsAndLag(cmd, node, args[0], backfillIDs(begun))
			case g.asJSON:
				return writeJSON(cmd.OutOrStdout(), begun)
			}
			return writeTable(cmd.OutOrStdout(), backfillTableRows(begun))
		},
	}

	g.addFlags(cmd)
	cmd.Flags().StringVar(&address, "address", "", "connect to the node at `HOST:PORT`; the API token is still read from the config file")
	cmd.Flags().IntVar(&rate, "rate", 0, "publish at most `N` rows per second for each table; "+
		"the rate never exceeds backfill_rate in the config file")
	cmd.Flags().BoolVar(&isNew, "new", false, newFlagUsage)
	cmd.Flags().BoolVarP(&follow, "watch", "w", false, "show progress until the consumer has read the rows")
	return cmd
}

// backfillRequestsForConsumer returns a backfill request for each table that is published to one of
// the consumer's topics.
func (g *consumerGroupFlags) backfillRequestsForConsumer(
	cmd *cobra.Command, name string, node *client.Client,
) ([]api.StartBackfill, error) {
	ctx, cancel := context.WithTimeout(cmd.Context(), groupTimeout)
	defer cancel()
	_, all, err := g.fetchLag(ctx, cmd, name)
	if err != nil {
		return nil, err
	}
	topics := topicsOf(all)

	cfg, err := loadPartialConfig(cmd, g.file, "pipelines.name", "pipelines.tables", "pipelines.bigint", "pipelines.binary")
	if err != nil {
		return nil, err
	}
	now, err := node.LeaderStatus(ctx)
	if err != nil {
		return nil, err
	}

	var requests []api.StartBackfill
	for _, p := range cfg.Pipelines {
		at := slices.IndexFunc(now.Pipelines, func(s api.Pipeline) bool { return s.Name == p.Name })
		if at < 0 {
			continue
		}
		router, err := route.New(p.Name, p.Rules, p.Encoding)
		if err != nil {
			return nil, err
		}

		tables := now.Pipelines[at].Tables
		// router.Topics returns an error for a table that has no topic. That error can be ignored
		// here, because the running pipeline already reports it.
		reached, _ := router.Topics(tables)
		for _, t := range reached {
			for _, table := range t.Tables {
				if slices.Contains(topics, t.Name) && slices.Contains(tables, table) {
					requests = append(requests, api.StartBackfill{Pipeline: p.Name, Table: source.PatternOf(table), For: name})
				}
			}
		}
	}

	if len(requests) == 0 {
		return nil, &kafkasync.Fault{
			What: fmt.Sprintf("no table is published to any topic that consumer %s reads (%s)", name, strings.Join(topics, ", ")),
			Fix:  "name the topics with --topic; 'kafkasync status' shows the tables that are published",
		}
	}
	return requests, nil
}
