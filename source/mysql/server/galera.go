package server

import (
	"strconv"

	"github.com/kafkasync/kafkasync/source/mysql/binlog"
)

// GaleraMember describes a member of a Galera cluster. It is zero for any other server.
type GaleraMember struct {
	On          bool
	SharesGTIDs bool   // wsrep_gtid_mode: all members give a replicated transaction the same GTID
	Domain      uint32 // of those GTIDs
	view        string // changes whenever a member joins or leaves
	Mark        binlog.GaleraMark
}

func parseGaleraMember(variables, status map[string]string) GaleraMember {
	if variables["wsrep_on"] != "ON" {
		return GaleraMember{}
	}

	// A member that has not joined yet reports a seqno of -1, which becomes 0.
	domain, _ := strconv.ParseUint(variables["wsrep_gtid_domain_id"], 10, 32)
	seqno, _ := strconv.ParseUint(status["wsrep_last_committed"], 10, 64)

	return GaleraMember{
		On:          true,
		SharesGTIDs: variables["wsrep_gtid_mode"] == "ON",
		Domain:      uint32(domain),
		view:        status["wsrep_cluster_conf_id"],
		Mark:        binlog.GaleraMark{Cluster: binlog.ParseUUIDOrZero(status["wsrep_cluster_state_uuid"]), Seqno: seqno},
	}
}

// NumbersAlone reports whether a GTID names a different transaction on each member.
func (m GaleraMember) NumbersAlone() bool { return m.On && !m.SharesGTIDs }

// MarkIfNeeded returns the member's mark if its GTIDs cannot serve as one.
func (m GaleraMember) MarkIfNeeded() binlog.GaleraMark {
	if !m.NumbersAlone() {
		return binlog.GaleraMark{}
	}
	return m.Mark
}

// IsInTouchWith reports whether two members belong to the same component of a cluster.
func (m GaleraMember) IsInTouchWith(other GaleraMember) bool {
	return m.On && m.Mark.Cluster == other.Mark.Cluster && m.view == other.view
}
