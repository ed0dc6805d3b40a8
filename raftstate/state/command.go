package state

import (
	"fmt"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/raftstate/internal/codec"
	"github.com/kafkasync/kafkasync/source"
)

// kind is the first byte of a command; the second is its version. The encoding of a kind and
// version never changes. Adding a field requires a new version, and old versions stay readable.
type kind byte

const (
	kindIdentify kind = 1 + iota
	kindGrant
	kindCommit
	kindRaise
	kindDeclare
	kindCover
	kindSkip
	kindDrop
	kindUse
	kindName
	kindRelease
	kindBackfill
)

// version returns the version that this release writes. It also reads all earlier versions.
func (k kind) version() byte {
	if k == kindCommit {
		return 2 // version 1 lacks Intact
	}
	return 1
}

// Command is one change to the state. Its effect depends only on its fields and on the state.
type Command interface {
	commandKind() kind
	appendFields(b []byte) []byte
}

// Identify is the command that sets the cluster ID. Only the first one has an effect.
type Identify struct{ ClusterID string }

// Grant gives the lease of a pipeline to a node.
type Grant struct {
	Pipeline, Holder string
	Micros           int64 // the proposer's clock, microseconds since 1970
}

// Commit moves a pipeline's checkpoint. Intact is data that the database source keeps with the
// checkpoint, such as the name of its replication slot.
type Commit struct {
	Pipeline string
	Epoch, N uint64
	Position source.Position
	Intact   source.Position
}

// Raise is the command that increases the upper limit of the message sequence numbers that a
// pipeline has reserved.
type Raise struct {
	Pipeline string
	Epoch    uint64
	Ceiling  int64
}

// Declare is the command that records that a pipeline is about to set up its database, for example
// to create a replication slot.
type Declare struct {
	Pipeline string
	Epoch    uint64
}

// Cover is the command that replaces a pipeline's list of captured tables, and adds gaps (ranges of
// missed changes).
type Cover struct {
	Pipeline string
	Epoch    uint64
	Covered  []source.Coverage
	Gaps     []source.Gap
}

// Skip is the command that moves a pipeline's checkpoint to Position without reading the changes in
// between. Each captured table is marked as having missed those changes. If Position is empty, the
// database is set up again as on a first start, and the missed range ends at the next committed
// position.
type Skip struct {
	Pipeline string
	Epoch    uint64
	Position source.Position
	Cause    string
}

// Drop deletes a pipeline's state except for its epoch and sequence number limit, so that epochs
// and sequence numbers keep increasing.
type Drop struct {
	Pipeline string
	Epoch    uint64
}

// Use is the command that registers a topic for delayed redelivery, before the first message with
// that delay is published.
type Use struct {
	Pipeline string
	Epoch    uint64
	Pair     kafkasync.Pair
}

// Name is the command that stores which topics a node wants redelivered, and after which delays. It
// replaces the node's previous rules; an empty list deletes them.
type Name struct {
	Member     string
	DelayRules []DelayRule // sorted, without duplicates
}

// Release is the command that unregisters a topic from delayed redelivery with a given delay. It
// fails if the state has changed since the revision that its proposer read.
type Release struct {
	Topic    string
	Delay    time.Duration
	Revision uint64
}

func (Identify) commandKind() kind { return kindIdentify }
func (Grant) commandKind() kind    { return kindGrant }
func (Commit) commandKind() kind   { return kindCommit }
func (Raise) commandKind() kind    { return kindRaise }
func (Declare) commandKind() kind  { return kindDeclare }
func (Cover) commandKind() kind    { return kindCover }
func (Skip) commandKind() kind     { return kindSkip }
func (Drop) commandKind() kind     { return kindDrop }
func (Use) commandKind() kind      { return kindUse }
func (Name) commandKind() kind     { return kindName }
func (Release) commandKind() kind  { return kindRelease }

func (c Identify) appendFields(b []byte) []byte { return codec.PutString(b, c.ClusterID) }

func (c Grant) appendFields(b []byte) []byte {
	return codec.PutInt(codec.PutString(codec.PutString(b, c.Pipeline), c.Holder), c.Micros)
}

func (c Commit) appendFields(b []byte) []byte {
	b = codec.PutUint(codec.PutUint(codec.PutString(b, c.Pipeline), c.Epoch), c.N)
	return codec.PutString(codec.PutString(b, string(c.Position)), string(c.Intact))
}

func (c Raise) appendFields(b []byte) []byte {
	return codec.PutInt(codec.PutUint(codec.PutString(b, c.Pipeline), c.Epoch), c.Ceiling)
}

func (c Declare) appendFields(b []byte) []byte {
	return codec.PutUint(codec.PutString(b, c.Pipeline), c.Epoch)
}

func (c Cover) appendFields(b []byte) []byte {
	return putGaps(putCapturedTables(codec.PutUint(codec.PutString(b, c.Pipeline), c.Epoch), c.Covered), c.Gaps)
}

func (c Skip) appendFields(b []byte) []byte {
	return codec.PutString(codec.PutString(codec.PutUint(codec.PutString(b, c.Pipeline), c.Epoch), string(c.Position)), c.Cause)
}

func (c Drop) appendFields(b []byte) []byte {
	return codec.PutUint(codec.PutString(b, c.Pipeline), c.Epoch)
}

func (c Use) appendFields(b []byte) []byte {
	return putDelayedTopic(codec.PutUint(codec.PutString(b, c.Pipeline), c.Epoch), c.Pair)
}

func (c Name) appendFields(b []byte) []byte {
	return putDelayRules(codec.PutString(b, c.Member), c.DelayRules)
}

func (c Release) appendFields(b []byte) []byte {
	return codec.PutUint(codec.PutInt(codec.PutString(b, c.Topic), int64(c.Delay)), c.Revision)
}

// Encode returns the bytes of a command. The first is its kind, the second its version.
func Encode(c Command) []byte {
	return c.appendFields([]byte{byte(c.commandKind()), c.commandKind().version()})
}

// commandReader decodes the parts of commands and snapshots. Each method is defined next to the
// function that encodes the same part.
type commandReader struct{ codec.Reader }

// Decode returns the command that the bytes hold. It fails for kinds and versions that this release
// does not know; a newer release may have written them.
func Decode(data []byte) (Command, error) {
	r := &commandReader{codec.Reader{Rest: data}}
	k, version := kind(r.Byte()), r.Byte()
	if version < 1 || version > k.version() {
		return nil, fmt.Errorf("unknown Raft command (type %d, version %d)", k, version)
	}
	var c Command
	switch k {
	case kindIdentify:
		c = Identify{ClusterID: r.Text()}
	case kindGrant:
		c = Grant{Pipeline: r.Text(), Holder: r.Text(), Micros: r.Int()}
	case kindCommit:
		c = r.readCommit(version)
	case kindRaise:
		c = Raise{Pipeline: r.Text(), Epoch: r.Uint(), Ceiling: r.Int()}
	case kindDeclare:
		c = Declare{Pipeline: r.Text(), Epoch: r.Uint()}
	case kindCover:
		c = Cover{Pipeline: r.Text(), Epoch: r.Uint(), Covered: r.readCapturedTables(), Gaps: r.readGaps()}
	case kindSkip:
		c = Skip{Pipeline: r.Text(), Epoch: r.Uint(), Position: source.Position(r.Text()), Cause: r.Text()}
	case kindDrop:
		c = Drop{Pipeline: r.Text(), Epoch: r.Uint()}
	case kindUse:
		c = Use{Pipeline: r.Text(), Epoch: r.Uint(), Pair: r.readDelayedTopic()}
	case kindName:
		c = Name{Member: r.Text(), DelayRules: r.readDelayRules()}
	case kindRelease:
		c = Release{Topic: r.Text(), Delay: time.Duration(r.Int()), Revision: r.Uint()}
	case kindBackfill:
		c = StoreBackfill{Pipeline: r.Text(), ID: r.Uint(), Revision: r.Uint(), Data: r.Text(), Closed: r.readGaps()}
	default:
		return nil, fmt.Errorf("unknown Raft command (type %d, version %d)", k, version)
	}
	if err := r.End(); err != nil {
		return nil, fmt.Errorf("decoding a Raft command (type %d, version %d): %w", k, version, err)
	}
	return c, nil
}

func (r *commandReader) readCommit(version byte) Commit {
	c := Commit{Pipeline: r.Text(), Epoch: r.Uint(), N: r.Uint(), Position: source.Position(r.Text())}
	if version > 1 {
		c.Intact = source.Position(r.Text())
	}
	return c
}
