package gtid

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// MariaID is the GTID of one MariaDB transaction. Sequence counts the transactions of the domain.
// Two writable servers can assign the same sequence number.
type MariaID struct {
	Domain   uint32
	Server   uint32
	Sequence uint64
}

func (id MariaID) String() string {
	return fmt.Sprintf("%d-%d-%d", id.Domain, id.Server, id.Sequence)
}

func (id MariaID) compare(other MariaID) int {
	return cmp.Or(cmp.Compare(id.Domain, other.Domain), cmp.Compare(id.Server, other.Server), cmp.Compare(id.Sequence, other.Sequence))
}

func parseMariaID(text string) (id MariaID, err error) {
	fields := strings.Split(text, "-")
	if len(fields) != 3 {
		return id, fmt.Errorf("%q is not a MariaDB GTID: expected domain-server-sequence, such as 0-1-100", text)
	}

	var n [3]uint64
	for i, bits := range []int{32, 32, 64} {
		// ParseUint rejects a sign.
		if n[i], err = strconv.ParseUint(fields[i], 10, bits); err != nil {
			return id, fmt.Errorf("%q is not a GTID: %q is not an unsigned %d-bit number", text, fields[i], bits)
		}
	}
	return MariaID{uint32(n[0]), uint32(n[1]), n[2]}, nil
}

// parseMariaIDs parses a comma-separated list of GTIDs; "" is an empty list.
func parseMariaIDs(text string) (ids []MariaID, err error) {
	if strings.TrimSpace(text) == "" {
		return nil, nil
	}

	for part := range strings.SplitSeq(text, ",") {
		id, err := parseMariaID(strings.TrimSpace(part))
		if err != nil {
			return nil, err
		}
		ids = append(ids, id)
	}
	return ids, nil
}

func formatMariaIDs(ids []MariaID) string {
	slices.SortFunc(ids, MariaID.compare)
	return strings.Join(slicesx.Map(ids, MariaID.String), ",")
}

// MariaPosition is a position in MariaDB's binlog: the newest transaction of each domain, as in
// gtid_binlog_pos. (gtid_current_pos is not such a position: on a promoted server, it includes
// transactions that are not in the binlog.) The zero value is the start of the binlog. Copies share
// their content; use Clone for an independent copy.
type MariaPosition struct {
	newest map[uint32]MariaID
}

// ParseMariaPosition parses a position as the server prints it. It accepts spaces and any order of
// domains; "" is the start of the binlog.
func ParseMariaPosition(text string) (MariaPosition, error) {
	var p MariaPosition
	ids, err := parseMariaIDs(text)
	if err != nil {
		return p, fmt.Errorf("invalid GTID position: %w", err)
	}

	for _, id := range ids {
		if other, twice := p.newest[id.Domain]; twice {
			return MariaPosition{}, fmt.Errorf("invalid GTID position: %s and %s have the same domain, "+
				"but only one GTID per domain is allowed", other, id)
		}
		p.Add(id)
	}
	return p, nil
}

// String returns the position in the server's format, ordered by domain.
func (p MariaPosition) String() string { return formatMariaIDs(slices.Collect(maps.Values(p.newest))) }

// Empty reports whether p is the start of the binlog.
func (p MariaPosition) Empty() bool { return len(p.newest) == 0 }

// DomainCount returns the number of domains in the position.
func (p MariaPosition) DomainCount() int { return len(p.newest) }

// Clone returns an independent copy of p.
func (p MariaPosition) Clone() MariaPosition { return MariaPosition{maps.Clone(p.newest)} }

// WithoutServer returns the position without the domains whose last transaction originated on
// server.
func (p MariaPosition) WithoutServer(server uint32) MariaPosition {
	others := p.Clone()
	maps.DeleteFunc(others.newest, func(_ uint32, id MariaID) bool { return id.Server == server })
	return others
}

// WithoutIDs returns a copy of p without the given GTIDs. A position holds one GTID per replication
// domain, so removing a GTID removes its domain.
func (p MariaPosition) WithoutIDs(ids []MariaID) MariaPosition {
	others := p.Clone()
	maps.DeleteFunc(others.newest, func(_ uint32, id MariaID) bool { return slices.Contains(ids, id) })
	return others
}

// Newest returns the last transaction of a domain, or false if the position has none.
func (p MariaPosition) Newest(domain uint32) (MariaID, bool) {
	id, ok := p.newest[domain]
	return id, ok
}

// Add advances the position past the next transaction in the binlog. The sequence number is not
// checked: without gtid_strict_mode, it may be lower than the previous one.
func (p *MariaPosition) Add(id MariaID) {
	if p.newest == nil {
		p.newest = map[uint32]MariaID{}
	}
	p.newest[id.Domain] = id
}

// AdvanceTo moves p forward to other in each domain in which other has a higher sequence number.
func (p *MariaPosition) AdvanceTo(other MariaPosition) {
	for _, id := range other.newest {
		if p.TransactionsBehind(id) > 0 {
			p.Add(id)
		}
	}
}

// RewindDomainTo moves p back to target in one replication domain, current.Domain, and reports
// whether it did. It does so only if target has a GTID in that domain whose sequence number is
// below current.Sequence.
func (p *MariaPosition) RewindDomainTo(target MariaPosition, current MariaID) bool {
	id, known := target.newest[current.Domain]
	if !known || id.Sequence >= current.Sequence {
		return false
	}
	p.newest[current.Domain] = id
	return true
}

// MariaHistory summarizes everything that MariaDB's binlog has ever contained: the newest
// transaction of each server in each domain (gtid_binlog_state).
type MariaHistory struct {
	newest map[origin]uint64
}

type origin struct{ domain, server uint32 }

// ParseMariaHistory parses the value of gtid_binlog_state.
func ParseMariaHistory(text string) (MariaHistory, error) {
	h := MariaHistory{map[origin]uint64{}}
	ids, err := parseMariaIDs(text)
	if err != nil {
		return h, fmt.Errorf("invalid gtid_binlog_state: %w", err)
	}
	for _, id := range ids {
		h.newest[origin{id.Domain, id.Server}] = id.Sequence
	}
	return h, nil
}

// UnknownGTIDs returns those GTIDs of position p that this server's binlog has never
// contained. Such GTIDs exist if p comes from an unrelated server, or if a replica was promoted
// before it received them.
//
// A GTID counts as contained if the binlog has reached its sequence number for the same server ID
// and domain. An empty result therefore does not prove that the binlog had every transaction up to
// p.
func (h MariaHistory) UnknownGTIDs(p MariaPosition) []MariaID {
	var lacking []MariaID
	for _, id := range p.newest {
		newest, known := h.newest[origin{id.Domain, id.Server}]
		if !known || newest < id.Sequence {
			lacking = append(lacking, id)
		}
	}
	slices.SortFunc(lacking, MariaID.compare)
	return lacking
}

// HasDomain reports whether the history has any transaction of a domain.
func (h MariaHistory) HasDomain(domain uint32) bool {
	for o := range h.newest {
		if o.domain == domain {
			return true
		}
	}
	return false
}

// HasServerAndDomain reports whether the history has any transaction with id's server and domain.
func (h MariaHistory) HasServerAndDomain(id MariaID) bool {
	_, known := h.newest[origin{id.Domain, id.Server}]
	return known
}

// TransactionsBehind estimates how many transactions p is behind id, by comparing their sequence
// numbers in id's domain.
func (p MariaPosition) TransactionsBehind(id MariaID) uint64 {
	return id.Sequence - min(p.newest[id.Domain].Sequence, id.Sequence)
}

// IsNewestInDomain reports whether id is p's newest transaction in id's domain.
func (p MariaPosition) IsNewestInDomain(id MariaID) bool { return p.newest[id.Domain] == id }

// Reached reports whether a reader at p has read everything up to other. This assumes increasing
// sequence numbers (gtid_strict_mode). If two servers have assigned the same number, their binlogs
// have diverged, and neither position has reached the other.
func (p MariaPosition) Reached(other MariaPosition) bool {
	for domain, theirs := range other.newest {
		ours, ok := p.newest[domain]
		if !ok || ours.Sequence < theirs.Sequence || ours.Sequence == theirs.Sequence && ours.Server != theirs.Server {
			return false
		}
	}
	return true
}
