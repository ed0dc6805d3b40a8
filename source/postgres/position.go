package postgres

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/jackc/pglogrepl"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
)

// walPosition is a parsed source.Position: the end of a transaction in the WAL of one server, which
// is identified by system identifier and timeline. The text form is
// "7380012345678901234:1:0/16B3748".
type walPosition struct {
	system   string
	timeline int32
	lsn      pglogrepl.LSN
}

func (p walPosition) position() source.Position {
	return source.Position(p.system + ":" + strconv.Itoa(int(p.timeline)) + ":" + p.lsn.String())
}

// withLSN returns the position of an LSN on p's server and timeline.
func (p walPosition) withLSN(lsn pglogrepl.LSN) walPosition {
	p.lsn = lsn
	return p
}

// beginningOfSameTimeline returns the lowest possible position with the receiver's server and
// timeline.
func (p walPosition) beginningOfSameTimeline() source.Position {
	return p.withLSN(1).position()
}

func parsePosition(p source.Position) (walPosition, error) {
	parts := strings.Split(string(p), ":")
	if len(parts) != 3 || parts[0] == "" {
		return walPosition{}, fmt.Errorf("position %q is invalid: expected SYSTEM_ID:TIMELINE:LSN", p)
	}
	timeline, err := strconv.ParseInt(parts[1], 10, 32)
	if err != nil || timeline < 1 {
		return walPosition{}, fmt.Errorf("position %q is invalid: %q is not a timeline ID", p, parts[1])
	}
	lsn, err := pglogrepl.ParseLSN(parts[2])
	at := walPosition{system: parts[0], timeline: int32(timeline), lsn: lsn}
	if err != nil || lsn == 0 || at.position() != p { // equal positions must be equal strings
		return walPosition{}, fmt.Errorf("position %q is invalid: %q is not an LSN", p, parts[2])
	}
	return at, nil
}

// includes reports whether other is at or before p, on the same timeline.
func (p walPosition) includes(other walPosition) bool {
	return p.system == other.system && p.timeline == other.timeline && p.lsn >= other.lsn
}

// parseCheckpoint parses the pipeline's position. An unparsable position means that the pipeline
// previously read MySQL or MariaDB.
func parseCheckpoint(from source.Position) (walPosition, error) {
	at, err := parsePosition(from)
	if err != nil {
		return walPosition{}, faults.DatabaseKindChangedFault("postgres", string(from))
	}
	return at, nil
}

// horizon is the xmin of a snapshot, with a position that was read after the snapshot was taken. A
// transaction that commits after that position had not ended in the snapshot, so its ID and the IDs
// of its subtransactions are at least xmin.
type horizon struct {
	xmin int64 // includes the epoch
	at   walPosition
}

// parseHorizon parses XMIN@POSITION.
func parseHorizon(text source.Horizon) (h horizon, err error) {
	xmin, position, _ := strings.Cut(string(text), "@")
	if h.xmin, err = strconv.ParseInt(xmin, 10, 64); err != nil {
		return h, fmt.Errorf("horizon %q is invalid: expected XMIN@POSITION", text)
	}
	h.at, err = parsePosition(source.Position(position))
	return h, err
}
