package server

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/jackc/pglogrepl"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
)

// Position is a parsed source.Position: the end of a transaction in the WAL of one server, which
// is identified by system identifier and timeline. The text form is
// "7380012345678901234:1:0/16B3748".
type Position struct {
	System   string
	Timeline int32
	LSN      pglogrepl.LSN
}

// Encode returns the text form.
func (p Position) Encode() source.Position {
	return source.Position(p.System + ":" + strconv.Itoa(int(p.Timeline)) + ":" + p.LSN.String())
}

// WithLSN returns the position of an LSN on p's server and timeline.
func (p Position) WithLSN(lsn pglogrepl.LSN) Position {
	p.LSN = lsn
	return p
}

// BeginningOfSameTimeline returns the lowest possible position with the receiver's server and
// timeline.
func (p Position) BeginningOfSameTimeline() source.Position {
	return p.WithLSN(1).Encode()
}

// ParsePosition is the inverse of Position.Encode. It accepts no other spelling, because equal
// positions must be equal strings.
func ParsePosition(p source.Position) (Position, error) {
	at, err := ParseAnySpelling(string(p))
	if err == nil && at.Encode() != p {
		return Position{}, fmt.Errorf("position %q is not in canonical form: write it as %q", p, at.Encode())
	}
	return at, err
}

// ParseAnySpelling parses a position whose LSN a server or an operator has written. Postgres 19
// pads an LSN with zeros, as in 0/016B3748.
func ParseAnySpelling(text string) (Position, error) {
	parts := strings.Split(text, ":")
	if len(parts) != 3 || parts[0] == "" {
		return Position{}, fmt.Errorf("position %q is invalid: expected SYSTEM_ID:TIMELINE:LSN", text)
	}

	timeline, err := strconv.ParseInt(parts[1], 10, 32)
	if err != nil || timeline < 1 {
		return Position{}, fmt.Errorf("position %q is invalid: %q is not a timeline ID", text, parts[1])
	}

	// pglogrepl.ParseLSN would ignore what follows the number, and let a long half overflow.
	high, low, _ := strings.Cut(parts[2], "/")
	h, highErr := strconv.ParseUint(high, 16, 32)
	l, lowErr := strconv.ParseUint(low, 16, 32)
	lsn := pglogrepl.LSN(h<<32 | l)
	if highErr != nil || lowErr != nil || lsn == 0 {
		return Position{}, fmt.Errorf("position %q is invalid: %q is not an LSN", text, parts[2])
	}

	return Position{System: parts[0], Timeline: int32(timeline), LSN: lsn}, nil
}

// Includes reports whether other is at or before p, on the same timeline.
func (p Position) Includes(other Position) bool {
	return p.System == other.System && p.Timeline == other.Timeline && p.LSN >= other.LSN
}

// ParseCheckpoint parses the pipeline's position. An unparsable position means that the pipeline
// previously read MySQL or MariaDB.
func ParseCheckpoint(from source.Position) (Position, error) {
	at, err := ParsePosition(from)
	if err != nil {
		return Position{}, faults.DatabaseKindChangedFault("postgres", string(from))
	}
	return at, nil
}

// Horizon is the xmin of a snapshot, with a position that was read after the snapshot was taken. A
// transaction that commits after that position had not ended in the snapshot, so its ID and the IDs
// of its subtransactions are at least xmin.
type Horizon struct {
	Xmin int64 // includes the epoch
	At   Position
}

// ParseHorizon parses XMIN@POSITION.
func ParseHorizon(text source.Horizon) (h Horizon, err error) {
	xmin, position, _ := strings.Cut(string(text), "@")
	if h.Xmin, err = strconv.ParseInt(xmin, 10, 64); err != nil {
		return h, fmt.Errorf("horizon %q is invalid: expected XMIN@POSITION", text)
	}
	h.At, err = ParsePosition(source.Position(position))
	return h, err
}
