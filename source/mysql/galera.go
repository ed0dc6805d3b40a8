package mysql

import (
	"strconv"

	"github.com/kafkasync/kafkasync/internal/lib/gtid"
)

// galeraMember describes a member of a Galera cluster. It is zero for any other server.
type galeraMember struct {
	on          bool
	sharesGTIDs bool   // wsrep_gtid_mode: all members give a replicated transaction the same GTID
	domain      uint32 // of those GTIDs
	view        string // changes whenever a member joins or leaves
	mark        galeraMark
}

// galeraMark is a point in the history of a Galera cluster. It means the same on every member.
type galeraMark struct {
	cluster gtid.UUID
	seqno   uint64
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
		mark: galeraMark{parseUUIDOrZero(status["wsrep_cluster_state_uuid"]), seqno},
	}
}

func parseUUIDOrZero(text string) gtid.UUID {
	id, err := gtid.ParseUUID(text)
	if err != nil {
		return gtid.UUID{}
	}
	return id
}
