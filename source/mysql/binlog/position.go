// Package binlog names places in the binlog of MySQL and MariaDB, and compares and stores them. It
// talks to no server.
package binlog

import (
	"cmp"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/gtid"
	"github.com/kafkasync/kafkasync/source"
)

// Position is a parsed source.Position, which is always the end of a transaction. The prefix of its
// text names one of three kinds:
//
//	mysql:3e11fa47-71ca-11e1-9e33-c80aa9429562:1-23   all transactions that were read
//	mariadb:0-1-100,1-1-7                             the newest of each domain
//	file:3e11fa47-71ca-11e1-9e33-c80aa9429562:binlog.000003:157
//
// The last kind is for MySQL without GTIDs. The first two may be empty after the colon, which means
// the start of the binlog. A checkpoint can end in its Reread, as in mariadb:0-1-100+xa=0-1-95.
type Position struct {
	Kind  Kind
	Set   gtid.Set           // of KindMySQL
	Maria gtid.MariaPosition // of KindMariaDB
	File  FilePosition       // of KindFile
	// Origin is where the checkpoint was read. It is not part of the encoded position, and is nil
	// for a position that has another source, such as an operator.
	Origin *Origin
	// Reread is an earlier position of the same kind, before the oldest XA transaction that is
	// prepared at this one. It is nil if there is none, and for KindMySQL. It is never modified.
	Reread *Position
}

// WithReread returns the position with another Reread.
func (p Position) WithReread(from *Position) Position {
	p.Reread = from
	return p
}

// WasReadFrom reports whether the position is known to come from the binlog of the given server.
func (p Position) WasReadFrom(server gtid.UUID) bool {
	return p.Origin != nil && p.Origin.Server == server
}

// Kind says how a Position names its place.
type Kind string

// The kinds of position.
const (
	KindMySQL   Kind = "mysql"
	KindMariaDB Kind = "mariadb"
	KindFile    Kind = "file"
)

// Encode returns the text that is stored as a checkpoint.
func (p Position) Encode() source.Position {
	text := string(p.Kind) + ":" + p.place()
	if p.Reread != nil {
		text += source.RereadSeparator + p.Reread.place()
	}
	return source.Position(text)
}

func (p Position) place() string {
	switch p.Kind {
	case KindMySQL:
		return p.Set.String()
	case KindMariaDB:
		return p.Maria.String()
	case KindFile:
		return p.File.String()
	}
	return ""
}

// Clone returns a copy that later changes of p do not affect.
func (p Position) Clone() Position {
	p.Set = p.Set.Clone()
	p.Maria = p.Maria.Clone()
	return p
}

// ParsePosition parses the result of Encode.
func ParsePosition(p source.Position) (Position, error) {
	name, text, _ := strings.Cut(string(p), ":")
	kind := Kind(name)

	text, reread, hasReread := strings.Cut(text, source.RereadSeparator)
	at, err := parsePlace(kind, text)
	if err == nil && hasReread && kind != KindMySQL {
		at.Reread = new(Position)
		*at.Reread, err = parsePlace(kind, reread)
	}
	if err != nil {
		return Position{}, fmt.Errorf("position %q is invalid: %w", p, err)
	}

	if as := at.Encode(); as != p { // equal positions must be equal strings
		return Position{}, fmt.Errorf("position %q is not in canonical form: write it as %q", p, as)
	}

	return at, nil
}

func parsePlace(kind Kind, text string) (at Position, err error) {
	at.Kind = kind
	switch kind {
	case KindMySQL:
		at.Set, err = gtid.ParseSet(text)
	case KindMariaDB:
		at.Maria, err = gtid.ParseMariaPosition(text)
	case KindFile:
		at.File, err = parseFilePosition(text)
	default:
		err = errors.New("expected mysql:<GTID set>, mariadb:<GTID position> or file:<server UUID>:<file>:<offset>")
	}
	return at, err
}

// HasReached reports whether a reader at p has read everything up to other. It returns false for
// positions that cannot be compared, such as files of two servers or positions of different kinds.
func (p Position) HasReached(other Position) bool {
	if p.Kind != other.Kind {
		return false
	}

	switch p.Kind {
	case KindMySQL:
		return p.Set.Contains(other.Set)
	case KindMariaDB:
		return p.Maria.Reached(other.Maria)
	default:
		order, err := p.File.compare(other.File)
		return err == nil && order >= 0
	}
}

// FilePosition is a binlog file and offset on one server. Other servers have files with the same
// names but different contents.
type FilePosition struct {
	Server gtid.UUID
	File   string
	// The offset has only 32 bits, as in the binlog dump request. So a FilePosition cannot
	// represent the end of a transaction beyond 4 GiB. A file has at most one such transaction,
	// because the server then starts a new file.
	Offset uint32
}

// FirstOffset is the offset of a binlog file's first event, after the four magic bytes.
const FirstOffset = 4

func (p FilePosition) String() string {
	return p.Server.String() + ":" + p.File + ":" + strconv.FormatUint(uint64(p.Offset), 10)
}

func parseFilePosition(text string) (o FilePosition, err error) {
	server, rest, _ := strings.Cut(text, ":")
	if o.Server, err = gtid.ParseUUID(server); err != nil {
		return FilePosition{}, fmt.Errorf("reading the server UUID of a file position: %w", err)
	}

	// Split at the last colon, because the file name may also contain colons.
	file, offset, ok := strings.CutLast(rest, ":")
	if !ok {
		return FilePosition{}, fmt.Errorf("%q is not a binlog file position: expected <server UUID>:<file>:<offset>", text)
	}
	o.File = file
	if _, _, err := SplitFileName(o.File); err != nil {
		return FilePosition{}, err
	}

	at, err := strconv.ParseUint(offset, 10, 32)
	if err != nil || at < FirstOffset {
		return FilePosition{}, fmt.Errorf("%q is not an offset in a binlog file: expected %d to 4294967295", offset, FirstOffset)
	}

	o.Offset = uint32(at)
	return o, nil
}

// compare orders two file positions like cmp.Compare. It fails if they are from different servers,
// or if the binlog's base name has changed.
func (p FilePosition) compare(other FilePosition) (int, error) {
	if p.Server != other.Server {
		return 0, fmt.Errorf("the positions %s and %s cannot be compared: they are from different servers", p, other)
	}

	base, number, err := SplitFileName(p.File)
	otherBase, otherNumber, otherErr := SplitFileName(other.File)
	if err := cmp.Or(err, otherErr); err != nil {
		return 0, err
	}

	if base != otherBase {
		return 0, fmt.Errorf("the positions %s and %s cannot be compared: their binlog files have different base names", p, other)
	}

	return cmp.Or(cmp.Compare(number, otherNumber), cmp.Compare(p.Offset, other.Offset)), nil
}

// IsInnoDBFile reports whether a file belongs to the InnoDB-based binlog of MariaDB 12.3 and
// later (binlog_storage_engine). Events of that binlog carry no file offsets.
func IsInnoDBFile(file string) bool { return strings.HasSuffix(file, engineSuffix) }

const engineSuffix = ".ibb"

// SplitFileName splits a binlog file name into its base name and its number, which is 1 for the
// first file. Names cannot be compared as strings: binlog.1000000 follows binlog.999999.
func SplitFileName(name string) (base string, number uint64, err error) {
	separator := byte('.')
	lowest := uint64(1)
	if IsInnoDBFile(name) {
		separator = '-' // binlog-000000.ibb
		lowest = 0
	}

	numbered := strings.TrimSuffix(name, engineSuffix)
	at := strings.LastIndexByte(numbered, separator)
	// ParseUint also rejects a leading + or -.
	number, err = strconv.ParseUint(numbered[at+1:], 10, 32)
	if at <= 0 || err != nil || number < lowest || fmt.Sprintf("%06d", number) != numbered[at+1:] {
		return "", 0, fmt.Errorf("%q is not the name of a binlog file: expected a name like binlog.000003", name)
	}

	return name[:at] + name[len(numbered):], number + 1 - lowest, nil
}

// TransactionEnd is the end of a transaction, both as a position and as a binlog file and offset.
type TransactionEnd struct {
	At     Position
	File   string
	Offset uint64
}

// Committed is how far a server has committed. It is a GTID set for MySQL, and a file and
// offset for MariaDB, whose gtid_binlog_pos includes uncommitted transactions.
type Committed struct {
	Set    gtid.Set
	File   uint64
	Offset uint64
}

// Includes reports whether the transactions up to e are committed.
func (c *Committed) Includes(e *TransactionEnd) bool {
	if e.At.Kind == KindMySQL {
		return c.Set.Contains(e.At.Set)
	}
	_, file, err := SplitFileName(e.File)
	return err == nil && (file < c.File || file == c.File && e.Offset <= c.Offset)
}

// File is a binlog file with its size in bytes.
type File struct {
	Name string
	Size uint64
}

// DescribeTruncation returns an explanation for the user if this position lies beyond the end of
// the server's binlog files, and otherwise "". A purged old file does not count as truncation.
func (p FilePosition) DescribeTruncation(files []File) string {
	for _, f := range files {
		if f.Name != p.File {
			continue
		}
		if f.Size < uint64(p.Offset) {
			return fmt.Sprintf("the binlog file %s ends at offset %d, before the pipeline's position", f.Name, f.Size)
		}
		return ""
	}

	if len(files) == 0 {
		return ""
	}

	last := files[len(files)-1].Name
	if order, err := p.compare(FilePosition{Server: p.Server, File: last, Offset: FirstOffset}); err != nil || order <= 0 {
		return ""
	}

	return fmt.Sprintf("there is no binlog file %s; the newest file is %s", p.File, last)
}
