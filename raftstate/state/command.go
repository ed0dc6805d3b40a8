package state

import (
	"fmt"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/raftstate/internal/codec"
	"github.com/kafkasync/kafkasync/raftstate/internal/delta"
	"github.com/kafkasync/kafkasync/sink"
	"github.com/kafkasync/kafkasync/source"
)

// kind is the first byte of a command; the second is its version. The encoding of a kind and
// version never changes. Adding a field requires a new version, and old versions stay readable.
type kind byte

const (
	kindSetClusterID kind = 1 + iota
	kindGrantLease
	kindCommit
	kindReserveSequenceNumbers
	kindMarkSetupStarted
	kindSetCapturedTables
	kindSkipChanges
	kindDropPipeline
	kindRegisterTopic
	kindSetDelayRules
	kindUnregisterTopic
	kindBackfill
	kindPut
	kindOldTopicsUpdate
	kindPutPatch
	kindOldCapturedTablesPatch
	kindSetRowCounts
	kindUpdateTopicOffsets
	kindCapturedTablesPatch
)

// versions returns the oldest version that Decode reads for commands of kind k, and the version
// that Encode writes.
func (k kind) versions() (oldest, current byte) {
	switch k {
	case kindCommit:
		return 2, 3 // version 2 has no row counts, and one field for SourceState and MinutesAgo
	case kindSetCapturedTables:
		return 1, 3 // in version 1, a gap has no kind; before version 3, a drop is part of the ID
	case kindBackfill:
		return 1, 2 // in version 1, a gap has no kind
	default:
		return 1, 1
	}
}

// Command is one change to the state. Its effect depends only on its fields and on the state.
type Command interface {
	commandKind() kind
	appendEncodedFields(b []byte) []byte
}

// SetClusterID is the command that sets the cluster ID. Only the first one has an effect.
type SetClusterID struct{ ClusterID string }

// GrantLease gives the lease of a pipeline to a node.
type GrantLease struct {
	Pipeline, Holder string
	Micros           int64 // the proposer's clock, microseconds since 1970
}

// Commit is the command that moves a pipeline's checkpoint.
type Commit struct {
	Pipeline string
	Epoch, N uint64
	Position source.Position
	// SourceState is what the database source stores with the checkpoint, such as its slot's name.
	SourceState source.Position
	MinutesAgo  source.Position  // an earlier checkpoint
	Rows        map[string]int64 // by table, the row counts that have changed; see RowCountsBucket
}

// ReserveSequenceNumbers is the command that increases the upper limit of the message sequence
// numbers that a pipeline has reserved.
type ReserveSequenceNumbers struct {
	Pipeline string
	Epoch    uint64
	Ceiling  int64
}

// MarkDatabaseSetupStarted is the command that records that a pipeline is about to set up its
// database, for example to create a replication slot.
type MarkDatabaseSetupStarted struct {
	Pipeline string
	Epoch    uint64
}

// SetCapturedTables is the command that replaces a pipeline's list of captured tables, and adds
// gaps (ranges of missed changes).
type SetCapturedTables struct {
	Pipeline string
	Epoch    uint64
	Covered  []source.Coverage
	Gaps     []source.Gap
}

// SkipChanges is the command that moves a pipeline's checkpoint to Position without reading the
// changes in between. Each captured table is marked as having missed those changes. If Position is
// empty, the database is set up again as on a first start, and the missed range ends at the next
// committed position.
type SkipChanges struct {
	Pipeline string
	Epoch    uint64
	Position source.Position
	Cause    string
}

// DropPipeline deletes a pipeline's state except for its epoch and sequence number limit, so that
// epochs and sequence numbers keep increasing.
type DropPipeline struct {
	Pipeline string
	Epoch    uint64
}

// RegisterDelayedTopic is the command that registers a topic for delay messages, before
// the first message with that delay is published.
type RegisterDelayedTopic struct {
	Pipeline string
	Epoch    uint64
	Pair     kafkasync.Pair
}

// SetDelayRules is the command that stores which topics a node wants resent, and after
// which delays. It replaces the node's previous rules; an empty list deletes them.
type SetDelayRules struct {
	Member     string
	DelayRules []DelayRule // sorted, without duplicates
}

// UnregisterDelayedTopic is the command that unregisters a topic and delay from delay
// messages. It fails if Revision is no longer the current State.DelayRevision.
type UnregisterDelayedTopic struct {
	Topic    string
	Delay    time.Duration
	Revision uint64
}

func (SetClusterID) commandKind() kind             { return kindSetClusterID }
func (GrantLease) commandKind() kind               { return kindGrantLease }
func (Commit) commandKind() kind                   { return kindCommit }
func (ReserveSequenceNumbers) commandKind() kind   { return kindReserveSequenceNumbers }
func (MarkDatabaseSetupStarted) commandKind() kind { return kindMarkSetupStarted }
func (SetCapturedTables) commandKind() kind        { return kindSetCapturedTables }
func (SkipChanges) commandKind() kind              { return kindSkipChanges }
func (DropPipeline) commandKind() kind             { return kindDropPipeline }
func (RegisterDelayedTopic) commandKind() kind     { return kindRegisterTopic }
func (SetDelayRules) commandKind() kind            { return kindSetDelayRules }
func (UnregisterDelayedTopic) commandKind() kind   { return kindUnregisterTopic }

func (c SetClusterID) appendEncodedFields(b []byte) []byte { return codec.PutString(b, c.ClusterID) }

func (l GrantLease) appendEncodedFields(b []byte) []byte {
	b = codec.PutString(b, l.Pipeline)
	b = codec.PutString(b, l.Holder)
	return codec.PutInt(b, l.Micros)
}

func (c Commit) appendEncodedFields(b []byte) []byte {
	b = codec.PutString(b, c.Pipeline)
	b = codec.PutUint(b, c.Epoch)
	b = codec.PutUint(b, c.N)
	b = codec.PutString(b, string(c.Position))
	b = codec.PutString(b, string(c.SourceState))
	b = codec.PutString(b, string(c.MinutesAgo))
	return codec.PutMap(b, c.Rows, codec.PutInt)
}

func (r *commandReader) readCommit(version byte) Commit {
	c := Commit{Pipeline: r.Text(), Epoch: r.Uint(), N: r.Uint(), Position: source.Position(r.Text())}
	if version < 3 {
		c.SourceState, c.MinutesAgo = r.readOldSourceState()
		return c
	}

	c.SourceState = source.Position(r.Text())
	c.MinutesAgo = source.Position(r.Text())
	if rows := codec.Map(&r.Reader, r.Int); len(rows) > 0 {
		c.Rows = rows
	}
	return c
}

func (n ReserveSequenceNumbers) appendEncodedFields(b []byte) []byte {
	b = codec.PutString(b, n.Pipeline)
	b = codec.PutUint(b, n.Epoch)
	return codec.PutInt(b, n.Ceiling)
}

func (s MarkDatabaseSetupStarted) appendEncodedFields(b []byte) []byte {
	b = codec.PutString(b, s.Pipeline)
	return codec.PutUint(b, s.Epoch)
}

func (c SetCapturedTables) appendEncodedFields(b []byte) []byte {
	b = codec.PutString(b, c.Pipeline)
	b = codec.PutUint(b, c.Epoch)
	b = appendCapturedTables(b, c.Covered)
	return appendEncodedGaps(b, c.Gaps)
}

func (c SkipChanges) appendEncodedFields(b []byte) []byte {
	b = codec.PutString(b, c.Pipeline)
	b = codec.PutUint(b, c.Epoch)
	b = codec.PutString(b, string(c.Position))
	return codec.PutString(b, c.Cause)
}

func (p DropPipeline) appendEncodedFields(b []byte) []byte {
	b = codec.PutString(b, p.Pipeline)
	return codec.PutUint(b, p.Epoch)
}

func (t RegisterDelayedTopic) appendEncodedFields(b []byte) []byte {
	b = codec.PutString(b, t.Pipeline)
	b = codec.PutUint(b, t.Epoch)
	return appendDelayedTopic(b, t.Pair)
}

func (r SetDelayRules) appendEncodedFields(b []byte) []byte {
	return appendDelayRules(codec.PutString(b, r.Member), r.DelayRules)
}

func (t UnregisterDelayedTopic) appendEncodedFields(b []byte) []byte {
	b = codec.PutString(b, t.Topic)
	b = codec.PutInt(b, int64(t.Delay))
	return codec.PutUint(b, t.Revision)
}

// Encode returns the bytes of a command. The first is its kind, the second its version.
func Encode(c Command) []byte {
	_, version := c.commandKind().versions()
	return c.appendEncodedFields([]byte{byte(c.commandKind()), version})
}

// commandReader decodes the parts of commands and snapshots. Each method is defined next to the
// function that encodes the same part.
type commandReader struct{ codec.Reader }

// Decode returns the command that the bytes hold. It fails for unknown kinds and versions, which
// may belong to a newer format.
func Decode(data []byte) (Command, error) {
	r := &commandReader{codec.Reader{Rest: data}}
	k := kind(r.Byte())
	version := r.Byte()
	if oldest, current := k.versions(); version < oldest || version > current {
		return nil, fmt.Errorf("unknown Raft command (type %d, version %d)", k, version)
	}

	var c Command
	switch k {
	case kindSetClusterID:
		c = SetClusterID{ClusterID: r.Text()}
	case kindGrantLease:
		c = GrantLease{Pipeline: r.Text(), Holder: r.Text(), Micros: r.Int()}
	case kindCommit:
		c = r.readCommit(version)
	case kindReserveSequenceNumbers:
		c = ReserveSequenceNumbers{Pipeline: r.Text(), Epoch: r.Uint(), Ceiling: r.Int()}
	case kindMarkSetupStarted:
		c = MarkDatabaseSetupStarted{Pipeline: r.Text(), Epoch: r.Uint()}
	case kindSetCapturedTables:
		c = SetCapturedTables{Pipeline: r.Text(), Epoch: r.Uint(), Covered: r.readCapturedTables(version > 2), Gaps: r.readGaps(version > 1)}
	case kindSkipChanges:
		c = SkipChanges{Pipeline: r.Text(), Epoch: r.Uint(), Position: source.Position(r.Text()), Cause: r.Text()}
	case kindDropPipeline:
		c = DropPipeline{Pipeline: r.Text(), Epoch: r.Uint()}
	case kindRegisterTopic:
		c = RegisterDelayedTopic{Pipeline: r.Text(), Epoch: r.Uint(), Pair: r.readDelayedTopic()}
	case kindSetDelayRules:
		c = translateDelayRules(SetDelayRules{Member: r.Text(), DelayRules: r.readDelayRules()})
	case kindUnregisterTopic:
		c = UnregisterDelayedTopic{Topic: r.Text(), Delay: time.Duration(r.Int()), Revision: r.Uint()}
	case kindBackfill:
		c = SaveBackfill{Pipeline: r.Text(), ID: r.Uint(), Revision: r.Uint(), Data: r.Text(), Closed: r.readGaps(version > 1)}
	case kindPut:
		c = Put{Bucket: r.Text(), Key: r.Text(), Value: r.Text(), Epoch: r.Uint()}
	case kindOldTopicsUpdate:
		c = oldTopicsUpdate{pipeline: r.Text(), epoch: r.Uint(), entries: codec.List(&r.Reader, r.Text)}
	case kindUpdateTopicOffsets:
		c = UpdateTopicOffsets{Pipeline: r.Text(), Epoch: r.Uint(), Topics: codec.List(&r.Reader, func() sink.Topic { return readTopic(&r.Reader) })}
	case kindPutPatch:
		c = putPatch{bucket: r.Text(), key: r.Text(), epoch: r.Uint(), value: delta.Read(&r.Reader)}
	case kindOldCapturedTablesPatch:
		c = oldCapturedTablesPatch{r.readCapturedTablesPatch()}
	case kindCapturedTablesPatch:
		c = r.readCapturedTablesPatch()
	case kindSetRowCounts:
		c = r.readSetRowCounts()
	default:
		return nil, fmt.Errorf("unknown Raft command (type %d, version %d)", k, version)
	}

	if err := r.CheckFullyDecoded(); err != nil {
		return nil, fmt.Errorf("decoding a Raft command (type %d, version %d): %w", k, version, err)
	}
	return c, nil
}
