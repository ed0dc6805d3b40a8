package mysql

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/gtid"
	"github.com/kafkasync/kafkasync/source"
)

// position is a parsed source.Position, which is always the end of a transaction. The prefix of its
// text names one of three kinds:
//
//	mysql:3e11fa47-71ca-11e1-9e33-c80aa9429562:1-23   all transactions that were read
//	mariadb:0-1-100,1-1-7                             the newest of each domain
//	file:3e11fa47-71ca-11e1-9e33-c80aa9429562:binlog.000003:157
//
// The last kind is for MySQL without GTIDs. The first two may be empty after the colon, which means
// the start of the binlog.
type position struct {
	kind  kind
	set   gtid.Set           // of kindMySQL
	maria gtid.MariaPosition // of kindMariaDB
	file  filePosition       // of kindFile
	// origin is where the checkpoint was read. It is not part of the encoded position, and is nil
	// for a position that has another source, such as an operator.
	origin *origin
}

// wasReadFrom reports whether the position is known to come from the binlog of the given server.
func (p position) wasReadFrom(server gtid.UUID) bool {
	return p.origin != nil && p.origin.server == server
}

type kind string

const (
	kindMySQL   kind = "mysql"
	kindMariaDB kind = "mariadb"
	kindFile    kind = "file"
)

func (p position) encode() source.Position {
	var text string
	switch p.kind {
	case kindMySQL:
		text = p.set.String()
	case kindMariaDB:
		text = p.maria.String()
	case kindFile:
		text = p.file.String()
	}
	return source.Position(string(p.kind) + ":" + text)
}

// clone returns a copy that later changes of p do not affect.
func (p position) clone() position {
	p.set = p.set.Clone()
	p.maria = p.maria.Clone()
	return p
}

func parsePosition(p source.Position) (at position, err error) {
	name, text, _ := strings.Cut(string(p), ":")
	at.kind = kind(name)
	switch at.kind {
	case kindMySQL:
		at.set, err = gtid.ParseSet(text)
	case kindMariaDB:
		at.maria, err = gtid.ParseMariaPosition(text)
	case kindFile:
		at.file, err = parseFilePosition(text)
	default:
		return position{}, fmt.Errorf("position %q is invalid: expected mysql:<GTID set>, mariadb:<GTID position> "+
			"or file:<server UUID>:<file>:<offset>", p)
	}
	if err != nil {
		return position{}, fmt.Errorf("position %q: %w", p, err)
	}
	if as := at.encode(); as != p { // equal positions must be equal strings
		return position{}, fmt.Errorf("position %q is not in canonical form: write it as %q", p, as)
	}
	return at, nil
}

// hasReached reports whether a reader at p has read everything up to other. It returns false for
// positions that cannot be compared, such as files of two servers or positions of different kinds.
func (p position) hasReached(other position) bool {
	if p.kind != other.kind {
		return false
	}
	switch p.kind {
	case kindMySQL:
		return p.set.Contains(other.set)
	case kindMariaDB:
		return p.maria.Reached(other.maria)
	default:
		order, err := p.file.compare(other.file)
		return err == nil && order >= 0
	}
}

// filePosition is a binlog file and offset on one server. Other servers have files with the same
// names but different contents.
type filePosition struct {
	server gtid.UUID
	file   string
	// The offset has only 32 bits, as in the binlog dump request. So a filePosition cannot
	// represent the end of a transaction beyond 4 GiB. A file has at most one such transaction,
	// because the server then starts a new file.
	offset uint32
}

// firstOffset is the offset of a binlog file's first event, after the four magic bytes.
const firstOffset = 4

func (o filePosition) String() string {
	return o.server.String() + ":" + o.file + ":" + strconv.FormatUint(uint64(o.offset), 10)
}

func parseFilePosition(text string) (o filePosition, err error) {
	server, rest, _ := strings.Cut(text, ":")
	if o.server, err = gtid.ParseUUID(server); err != nil {
		return filePosition{}, fmt.Errorf("reading the server UUID of a file position: %w", err)
	}
	// Split at the last colon, because the file name may also contain colons.
	colon := strings.LastIndexByte(rest, ':')
	if colon < 0 {
		return filePosition{}, fmt.Errorf("%q is not a binlog file position: expected <server UUID>:<file>:<offset>", text)
	}
	o.file = rest[:colon]
	if _, _, err := splitBinlogName(o.file); err != nil {
		return filePosition{}, err
	}
	at, err := strconv.ParseUint(rest[colon+1:], 10, 32)
	if err != nil || at < firstOffset {
		return filePosition{}, fmt.Errorf("%q is not an offset in a binlog file: expected %d to 4294967295", rest[colon+1:], firstOffset)
	}
	o.offset = uint32(at)
	return o, nil
}

// compare orders two file positions like cmp.Compare. It fails if they are from different servers,
// or if the binlog's base name has changed.
func (o filePosition) compare(other filePosition) (int, error) {
	if o.server != other.server {
		return 0, fmt.Errorf("the positions %s and %s cannot be compared: they are from different servers", o, other)
	}
	base, number, err := splitBinlogName(o.file)
	if err != nil {
		return 0, err
	}
	otherBase, otherNumber, err := splitBinlogName(other.file)
	if err != nil {
		return 0, err
	}
	if base != otherBase {
		return 0, fmt.Errorf("the positions %s and %s cannot be compared: their binlog files have different base names", o, other)
	}
	return cmp.Or(cmp.Compare(number, otherNumber), cmp.Compare(o.offset, other.offset)), nil
}

// isInnoDBBinlog reports whether a file belongs to the InnoDB-based binlog of MariaDB 12.3 and
// later (binlog_storage_engine). Events of that binlog carry no file offsets.
func isInnoDBBinlog(file string) bool { return strings.HasSuffix(file, engineSuffix) }

const engineSuffix = ".ibb"

// splitBinlogName splits a binlog file name into its base name and its number, which is 1 for the
// first file. Names cannot be compared as strings: binlog.1000000 follows binlog.999999.
func splitBinlogName(name string) (base string, number uint64, err error) {
	separator, lowest := byte('.'), uint64(1)
	if isInnoDBBinlog(name) {
		separator, lowest = '-', 0 // binlog-000000.ibb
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

// transactionEnd is the end of a transaction, both as a position and as a binlog file and offset.
type transactionEnd struct {
	at     position
	file   string
	offset uint64
}

// committedPosition is how far a server has committed. It is a GTID set for MySQL, and a file and
// offset for MariaDB, whose gtid_binlog_pos includes uncommitted transactions.
type committedPosition struct {
	set    gtid.Set
	file   uint64
	offset uint64
}

func (s *committedPosition) includes(e *transactionEnd) bool {
	if e.at.kind == kindMySQL {
		return s.set.Contains(e.at.set)
	}
	_, file, err := splitBinlogName(e.file)
	return err == nil && (file < s.file || file == s.file && e.offset <= s.offset)
}

type binlogFile struct {
	name string
	size uint64
}

// describeTruncation returns an explanation for the user if this position lies beyond the end of
// the server's binlog files, and otherwise "". A purged old file does not count as truncation.
func (o filePosition) describeTruncation(files []binlogFile) string {
	for _, f := range files {
		if f.name != o.file {
			continue
		}
		if f.size < uint64(o.offset) {
			return fmt.Sprintf("the binlog file %s ends at offset %d, before the pipeline's position", f.name, f.size)
		}
		return ""
	}
	if len(files) == 0 {
		return ""
	}
	last := files[len(files)-1].name
	if order, err := o.compare(filePosition{server: o.server, file: last, offset: firstOffset}); err != nil || order <= 0 {
		return ""
	}
	return fmt.Sprintf("there is no binlog file %s; the newest file is %s", o.file, last)
}
