package node

import (
	"context"
	"log/slog"
	"path/filepath"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/backfill"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql"
	"github.com/kafkasync/kafkasync/source/postgres"
)

// database is the part of a source that a node uses beside the pipeline.
type database interface {
	source.Repairable
	// Reach returns nil if the database answers before ctx ends and accepts a connection like that of a run.
	Reach(ctx context.Context) error
	// Guard checks that the server still has the log from at on, for a pipeline that was paused or stopped at since. Once that log is
	// gone, it returns an error of class Stop.
	Guard(ctx context.Context, at source.Position, since time.Time) (source.Kept, error)
	// Uncovered returns, by table, why changes of it may be missing although a rule captures it.
	Uncovered() map[string]error
	// KeepWritable stops publishing the tables whose rows the application cannot change because of it, as on Postgres once a table has lost its
	// primary key. The position is that of the pipeline. While the log is read, the source takes care of that itself.
	KeepWritable(ctx context.Context, from source.Position) error
	slots
}

// slots are the questions about replication slots, and what belongs to them. A server without slots has nothing to say.
type slots interface {
	// RetainedBytes returns the size of the log that the server keeps for the pipeline, as of the last look.
	RetainedBytes() int64
	// Withdraw returns the statement that ends the publishing of a table; "" if the database needs none.
	Withdraw(table string) string
	// RequireOwnSlot refuses to drop a slot that the pipeline has not made, given its position. The pipeline may have read another server
	// before the file was changed, and this one may have a slot of the same name for somebody else.
	RequireOwnSlot(ctx context.Context, at source.Position) error
	// Outdated returns the statements that drop slots which the pipeline may have had before the file was changed.
	Outdated(ctx context.Context) (statements []string, err error)
	// HasSlotOf reports whether the source reads the slot of a removed pipeline, given the positions of that one and of its own pipeline.
	HasSlotOf(pipeline string, at, own source.Position) bool
	// DismantleRemoved removes the slot and the publication of a removed pipeline, if they are on this server.
	DismantleRemoved(ctx context.Context, pipeline string, at source.Position, covered []source.Coverage) (here bool, left []string, err error)
}

// logSource is a source with all that a node and its pipeline need of it.
type logSource interface {
	source.Examiner
	source.Source
	source.Readable
	source.Describer
	database
	// NewLoader returns what loads the documents of stores, from the server that the checkpoint belongs to.
	NewLoader(checkpoint func() source.Position) source.Loader
	// Tables names the tables whose changes are read, as of the last Open; nil before it.
	Tables() []string
}

// engine is a kind of database, with the settings for one database.
type engine interface {
	open(o openOptions) (logSource, error)
	check(ctx context.Context, sel source.Selector, o CheckOptions) []kafkasync.Finding
	slots() bool // whether the server has replication slots, for which it keeps its log
}

// openOptions complements a source's settings in the file.
type openOptions struct {
	Pipeline    string
	Application string // the name under which the server lists our connections
	Node        string
	Selector    source.Selector
	Logger      *slog.Logger
	Slots       []string // of all pipelines in the file
	Skips       bool     // what cannot be read is skipped, and a backfill sends its table again; else the pipeline stops there
}

// CheckOptions complements a pipeline's settings in the file.
type CheckOptions struct {
	// Checkpoint asks a running node for the pipeline's position, which is "" before the first one. It is nil
	// if no node runs: then the position is not known.
	Checkpoint func(context.Context) (source.Position, error)

	pipeline, application string
	nodes                 int
	pipelines, slots      []string // the names of all pipelines in the file, and of their slots
	backfill              bool     // whether backfills may run
}

// engineOf returns the engine for the database of a pipeline. It is the only place that tells the kinds of
// databases apart.
func engineOf(cfg *config.Config, p config.Pipeline) engine {
	folder := filepath.Join(cfg.DataDir, cfg.NodeID)
	if p.MySQL.Flavour != "" {
		return mysqlEngine{p.MySQL, cfg.NodeNumber(), folder}
	}
	return postgresEngine{p.Postgres, folder}
}

// Check looks over the database of a pipeline, as `kafkasync check` does.
func Check(ctx context.Context, cfg *config.Config, p config.Pipeline, sel source.Selector, o CheckOptions) []kafkasync.Finding {
	o.pipeline, o.application, o.nodes = p.Name, applicationOf(cfg, p.Name), max(1, len(cfg.Cluster.Nodes))
	o.slots = slotsOf(cfg)
	for _, p := range cfg.Pipelines {
		o.pipelines = append(o.pipelines, p.Name)
	}
	o.backfill = backfill.Mode(p.Backfill.Mode) != backfill.Off
	kind := engineOf(cfg, p)
	return append(kind.check(ctx, sel, o), checkTouches(ctx, kind, sel, o)...)
}

// Loader loads the documents of a pipeline's stores, and examines their queries.
type Loader struct {
	source.Loader
	source.Examiner
}

// NewLoader returns the loader of the documents of a pipeline's stores. It connects to nothing.
func NewLoader(cfg *config.Config, p config.Pipeline, sel source.Selector, checkpoint func() source.Position, log *slog.Logger) (Loader, error) {
	db, err := engineOf(cfg, p).open(openOptions{Pipeline: p.Name, Application: applicationOf(cfg, p.Name) + " stores", Node: "stores", Selector: sel, Logger: log})
	if err != nil {
		return Loader{}, err
	}
	return Loader{db.NewLoader(checkpoint), db}, nil
}

// slotsOf returns the names of the slots of all pipelines in the file.
func slotsOf(cfg *config.Config) (slots []string) {
	for _, p := range cfg.Pipelines {
		if p.Postgres.Slot != "" {
			slots = append(slots, p.Postgres.Slot)
		}
	}
	return slots
}

// applicationOf returns the name under which a server lists the connections of a pipeline.
func applicationOf(cfg *config.Config, pipeline string) string {
	return "kafkasync " + cfg.Name + "/" + pipeline
}

type postgresEngine struct {
	cfg    postgres.Config
	folder string // of the node, for temporary files
}

func (e postgresEngine) open(o openOptions) (logSource, error) {
	return postgres.New(e.cfg, postgres.Options{
		Pipeline: o.Pipeline, Application: o.Application, Node: o.Node, Selector: o.Selector, Logger: o.Logger, Folder: e.folder, Slots: o.Slots, Skips: o.Skips,
	})
}

func (e postgresEngine) check(ctx context.Context, sel source.Selector, o CheckOptions) []kafkasync.Finding {
	return postgres.Check(ctx, e.cfg, sel, postgres.CheckOptions{
		Pipeline: o.pipeline, Checkpoint: o.Checkpoint, Pipelines: o.pipelines, Slots: o.slots, Backfill: o.backfill,
	})
}

func (postgresEngine) slots() bool { return true }

// remainsOf returns the statements that remove the slot and the publication of a pipeline that stood at the
// position. Only Postgres has them, so there are none for a position of another database.
func remainsOf(pipeline string, at source.Position) []string { return postgres.Remains(pipeline, at) }

type mysqlEngine struct {
	cfg    mysql.Config
	number int    // of the node
	folder string // of the node, for temporary files
}

// open gives each node a server ID of its own, because two nodes read at the same time while one takes over
// from the other.
func (e mysqlEngine) open(o openOptions) (logSource, error) {
	e.cfg.ServerID += uint32(e.number)
	return mysql.New(e.cfg, mysql.Options{
		Pipeline: o.Pipeline, Application: o.Application, Node: o.Node, Selector: o.Selector, Logger: o.Logger, Folder: e.folder, Skips: o.Skips,
	})
}

func (e mysqlEngine) check(ctx context.Context, sel source.Selector, o CheckOptions) []kafkasync.Finding {
	return mysql.Check(ctx, e.cfg, sel, mysql.CheckOptions{
		Pipeline: o.pipeline, Application: o.application, Nodes: o.nodes, Checkpoint: o.Checkpoint, Backfill: o.backfill,
	})
}

func (mysqlEngine) slots() bool { return false }
