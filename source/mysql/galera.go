package mysql

import (
	"strconv"

	"github.com/kafkasync/kafkasync/source/mysql/binlog"
)

// galeraMember describes a member of a Galera cluster. It is zero for any other server.
type galeraMember struct {
	on          bool
	sharesGTIDs bool   // wsrep_gtid_mode: all members give a replicated transaction the same GTID
	domain      uint32 // of those GTIDs
	view        string // changes whenever a member joins or leaves
	mark        binlog.GaleraMark
}

func parseGaleraMember(variables, status map[string]string) galeraMember {
	if variables["wsrep_on"] != "ON" {
		return galeraMember{}
	}
	// A member that has not joined yet reports a seqno of -1, which becomes 0.
	domain, _ := strconv.ParseUint(variables["wsrep_gtid_domain_id"], 10, 32)
	seqno, _ := strconv.ParseUint(status["wsrep_last_committed"], 10, 64)
	return galeraMember{
		on: true, sharesGTIDs: variables["wsrep_gtid_mode"] == "ON", domain: uint32(domain), view: status["wsrep_cluster_conf_id"],
		mark: binlog.GaleraMark{Cluster: binlog.ParseUUIDOrZero(status["wsrep_cluster_state_uuid"]), Seqno: seqno},
	}
}

// numbersAlone reports whether a GTID names a different transaction on each member.
func (m galeraMember) numbersAlone() bool { return m.on && !m.sharesGTIDs }

// markIfNeeded returns the member's mark if its GTIDs cannot serve as one.
func (m galeraMember) markIfNeeded() binlog.GaleraMark {
	if !m.numbersAlone() {
		return binlog.GaleraMark{}
	}
	return m.mark
}

// isInTouchWith reports whether two members belong to the same component of a cluster.
func (m galeraMember) isInTouchWith(other galeraMember) bool {
	return m.on && m.mark.Cluster == other.mark.Cluster && m.view == other.view
}
