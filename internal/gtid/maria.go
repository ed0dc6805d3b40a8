package gtid

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// MariaID is one transaction of MariaDB. Sequence counts the transactions of the domain. Two servers that both take
// writes can assign the same number.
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
		// ParseUint takes no sign.
		if n[i], err = strconv.ParseUint(fields[i], 10, bits); err != nil {
			return id, fmt.Errorf("%q is not a GTID: %q is not an unsigned %d-bit number", text, fields[i], bits)
		}
	}
	return MariaID{uint32(n[0]), uint32(n[1]), n[2]}, nil
}

// parseMariaIDs reads a list of GTIDs that are separated by commas; "" is an empty list.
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
	texts := make([]string, len(ids))
	for i, id := range ids {
		texts[i] = id.String()
	}
	return strings.Join(texts, ",")
}

// MariaPosition is a place in a MariaDB's log: the newest transaction of each domain, such as gtid_binlog_pos.
// (gtid_current_pos is not one: on a promoted server it names transactions that are not in its log.) The zero value is
// the log's beginning. A copy shares its content; Clone does not.
type MariaPosition struct {
	newest map[uint32]MariaID
}

// ParseMariaPosition reads a position as the server prints it. The domains may be in any order, with spaces; "" is the
// beginning of the log.
func ParseMariaPosition(text string) (MariaPosition, error) {
	var p MariaPosition
	ids, err := parseMariaIDs(text)
	if err != nil {
		return p, fmt.Errorf("invalid GTID position: %w", err)
	}
	for _, id := range ids {
		if other, twice := p.newest[id.Domain]; twice {
			return MariaPosition{}, fmt.Errorf("invalid GTID position: %s and %s have the same domain, but only one GTID per domain is allowed", other, id)
		}
		p.Add(id)
	}
	return p, nil
}

// String returns the position in the form that the server takes, ordered by domain.
func (p MariaPosition) String() string { return formatMariaIDs(slices.Collect(maps.Values(p.newest))) }

// Empty reports whether this is the beginning of a log.
func (p MariaPosition) Empty() bool { return len(p.newest) == 0 }

// Len is how many domains are in the position.
func (p MariaPosition) Len() int { return len(p.newest) }

// Clone returns a position that can be added to without changing p.
func (p MariaPosition) Clone() MariaPosition { return MariaPosition{maps.Clone(p.newest)} }

// Without returns the position without the transactions that a server has written.
func (p MariaPosition) Without(server uint32) MariaPosition {
	others := p.Clone()
	maps.DeleteFunc(others.newest, func(_ uint32, id MariaID) bool { return id.Server == server })
	return others
}

// Except returns the position without the domains that end with one of these transactions.
func (p MariaPosition) Except(ids []MariaID) MariaPosition {
	others := p.Clone()
	maps.DeleteFunc(others.newest, func(_ uint32, id MariaID) bool { return slices.Contains(ids, id) })
	return others
}

// Newest returns the last transaction of a domain; false if the position has none.
func (p MariaPosition) Newest(domain uint32) (MariaID, bool) {
	id, ok := p.newest[domain]
	return id, ok
}

// Add moves the position to the end of a transaction, the next one in the log. Its number
// does not matter: without gtid_strict_mode it may be lower than the one before.
func (p *MariaPosition) Add(id MariaID) {
	if p.newest == nil {
		p.newest = map[uint32]MariaID{}
	}
	p.newest[id.Domain] = id
}

// BackTo moves the position back to the end that a domain has in other, from a transaction of this domain. It does nothing and returns false
// if other is not behind that.
func (p *MariaPosition) BackTo(other MariaPosition, from MariaID) bool {
	id, known := other.newest[from.Domain]
	if !known || id.Sequence >= from.Sequence {
		return false
	}
	p.newest[from.Domain] = id
	return true
}

// MariaHistory is what a MariaDB's log has ever held: the newest transaction of each server in each domain
// (gtid_binlog_state).
type MariaHistory struct {
	newest map[origin]uint64
}

type origin struct{ domain, server uint32 }

// ParseMariaHistory reads a history as the server prints it.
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

// Lacks returns the transactions of p that were never in the log: the server is another one, or was promoted before it
// had them. An empty result does not prove that the log had all transactions before them: only numbers of the same
// server and domain are compared.
func (h MariaHistory) Lacks(p MariaPosition) []MariaID {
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

// HasDomain reports whether the log has anything of a domain.
func (h MariaHistory) HasDomain(domain uint32) bool {
	for o := range h.newest {
		if o.domain == domain {
			return true
		}
	}
	return false
}

// Knows reports whether the log has anything of the id's server in its domain.
func (h MariaHistory) Knows(id MariaID) bool {
	_, known := h.newest[origin{id.Domain, id.Server}]
	return known
}

// Missing returns how many transactions of its domain a reader at p lacks up to an id, as far as the numbers tell.
func (p MariaPosition) Missing(id MariaID) uint64 {
	return id.Sequence - min(p.newest[id.Domain].Sequence, id.Sequence)
}

// EndsWith reports whether a transaction is the last one of its domain.
func (p MariaPosition) EndsWith(id MariaID) bool { return p.newest[id.Domain] == id }

// Reached reports whether a reader at p has read everything up to other. The numbers show that only if they always grow
// (gtid_strict_mode). If two servers have assigned the same number, their logs have diverged, and neither position has
// reached the other.
func (p MariaPosition) Reached(other MariaPosition) bool {
	for domain, theirs := range other.newest {
		ours, ok := p.newest[domain]
		if !ok || ours.Sequence < theirs.Sequence || ours.Sequence == theirs.Sequence && ours.Server != theirs.Server {
			return false
		}
	}
	return true
}
