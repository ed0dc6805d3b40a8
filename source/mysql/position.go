package mysql

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"

	"github.com/kafkasync/kafkasync/internal/gtid"
	"github.com/kafkasync/kafkasync/source"
)

// place is a parsed position, which is always the end of a transaction. It is of one of three kinds, with which its
// text begins:
//
//	mysql:3e11fa47-71ca-11e1-9e33-c80aa9429562:1-23   all transactions that were read
//	mariadb:0-1-100,1-1-7                             the newest of each domain
//	file:3e11fa47-71ca-11e1-9e33-c80aa9429562:binlog.000003:157
//
// The last one is for a MySQL without GTIDs. The first two may end after the colon: that is the beginning of a log.
type place struct {
	kind  kind
	set   gtid.Set           // of kindMySQL
	maria gtid.MariaPosition // of kindMariaDB
	file  offset             // of kindFile
	// readOn is the server that was read up to a place of kindMySQL, if that is known. It is no part of the position.
	readOn gtid.UUID
}

type kind string

const (
	kindMySQL   kind = "mysql"
	kindMariaDB kind = "mariadb"
	kindFile    kind = "file"
)

func (p place) position() source.Position {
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

func parsePosition(p source.Position) (at place, err error) {
	name, text, _ := strings.Cut(string(p), ":")
	at.kind = kind(name)
	switch at.kind {
	case kindMySQL:
		at.set, err = gtid.ParseSet(text)
	case kindMariaDB:
		at.maria, err = gtid.ParseMariaPosition(text)
	case kindFile:
		at.file, err = parseOffset(text)
	default:
		return place{}, fmt.Errorf("position %q is invalid: expected mysql:<GTID set>, mariadb:<GTID position> "+
			"or file:<server UUID>:<file>:<offset>", p)
	}
	if err != nil {
		return place{}, fmt.Errorf("position %q: %w", p, err)
	}
	if as := at.position(); as != p { // equal positions must be equal strings
		return place{}, fmt.Errorf("position %q is not in canonical form: write it as %q", p, as)
	}
	return at, nil
}

// reached reports whether a reader at p has read everything up to other. It returns false if that is not known, as for
// the files of two servers, or positions of two kinds.
func (p place) reached(other place) bool {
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

// offset is a place in a file of one server's log. Another server has files of the
// same names with other transactions in them.
type offset struct {
	server gtid.UUID
	file   string
	// at has 32 bits, as in the request for the log. So the end of a transaction after 4 GiB has no offset. There can
	// be only one in a file: the next transaction begins in another.
	at uint32
}

// firstOffset is where a file's first event begins, after the four bytes that mark a log file.
const firstOffset = 4

func (o offset) String() string {
	return o.server.String() + ":" + o.file + ":" + strconv.FormatUint(uint64(o.at), 10)
}

func parseOffset(text string) (o offset, err error) {
	server, rest, _ := strings.Cut(text, ":")
	if o.server, err = gtid.ParseUUID(server); err != nil {
		return offset{}, fmt.Errorf("reading the server UUID of a file position: %w", err)
	}
	// Cut at the last colon, since the server may have one in the name of the file.
	colon := strings.LastIndexByte(rest, ':')
	if colon < 0 {
		return offset{}, fmt.Errorf("%q is not a binlog file position: expected <server UUID>:<file>:<offset>", text)
	}
	o.file = rest[:colon]
	if _, _, err := splitFile(o.file); err != nil {
		return offset{}, err
	}
	at, err := strconv.ParseUint(rest[colon+1:], 10, 32)
	if err != nil || at < firstOffset {
		return offset{}, fmt.Errorf("%q is not an offset in a binlog file: expected %d to 4294967295", rest[colon+1:], firstOffset)
	}
	o.at = uint32(at)
	return o, nil
}

// compare returns the order of two places, as cmp.Compare does. It is an error if they have none: they are of two
// servers, or the log was given another name.
func (o offset) compare(other offset) (int, error) {
	if o.server != other.server {
		return 0, fmt.Errorf("the positions %s and %s cannot be compared: they are from different servers", o, other)
	}
	base, number, err := splitFile(o.file)
	if err != nil {
		return 0, err
	}
	otherBase, otherNumber, err := splitFile(other.file)
	if err != nil {
		return 0, err
	}
	if base != otherBase {
		return 0, fmt.Errorf("the positions %s and %s cannot be compared: their binlog files have different base names", o, other)
	}
	return cmp.Or(cmp.Compare(number, otherNumber), cmp.Compare(o.at, other.at)), nil
}

// inEngine reports whether a file is one of the log that InnoDB writes for a MariaDB with binlog_storage_engine, from 12.3 on. The events
// of such a log come without their places in the files.
func inEngine(file string) bool { return strings.HasSuffix(file, engineSuffix) }

const engineSuffix = ".ibb"

// splitFile splits the name of a log file into its base and its number, which is 1 for the first one. binlog.1000000 follows
// binlog.999999, so names cannot be compared as strings.
func splitFile(name string) (base string, number uint64, err error) {
	separator, lowest := byte('.'), uint64(1)
	if inEngine(name) {
		separator, lowest = '-', 0 // binlog-000000.ibb
	}
	numbered := strings.TrimSuffix(name, engineSuffix)
	at := strings.LastIndexByte(numbered, separator)
	// ParseUint takes no sign.
	number, err = strconv.ParseUint(numbered[at+1:], 10, 32)
	if at <= 0 || err != nil || number < lowest || fmt.Sprintf("%06d", number) != numbered[at+1:] {
		return "", 0, fmt.Errorf("%q is not the name of a binlog file: expected a name like binlog.000003", name)
	}
	return name[:at] + name[len(numbered):], number + 1 - lowest, nil
}
