package server

import (
	"strings"
	"testing"
)

func TestRole_IsCutOffOutsideGroupMajority(t *testing.T) {
	for _, c := range []struct {
		states string // the first is the server's own
		role   Role
		want   bool
	}{
		{"ONLINE ONLINE ONLINE", Role{}, false},
		{"ONLINE ONLINE UNREACHABLE", Role{}, false},
		{"ONLINE UNREACHABLE UNREACHABLE", Role{}, true},
		{"ONLINE UNREACHABLE", Role{}, true},
		{"RECOVERING ONLINE", Role{ReadOnly: true}, false},
		{"ERROR", Role{ReadOnly: true}, true},
		{"OFFLINE", Role{ReadOnly: true}, true},
		{"OFFLINE", Role{ReadOnly: true, Applies: true}, false}, // now an ordinary replica
		{"OFFLINE", Role{}, false},
	} {
		var members []groupMember
		for state := range strings.FieldsSeq(c.states) {
			members = append(members, groupMember{State: state, IsSelf: len(members) == 0})
		}

		r := c.role
		r.setMembership(members)
		if (r.CutOff != "") != c.want {
			t.Errorf("%s, %+v: got the reason %q, want cut off: %t", c.states, c.role, r.CutOff, c.want)
		}
	}
}

func TestIsReadOnly_ParsesBooleanAndEnumValues(t *testing.T) {
	for value, want := range map[string]bool{
		"0": false, "OFF": false, "": false, "1": true, "ON": true, "NO_LOCK": true, "NO_LOCK_NO_ADMIN": true,
	} {
		if got := IsReadOnly(value); got != want {
			t.Errorf("read_only=%s: got %v, want %v", value, got, want)
		}
	}
}

// The test servers are single-node Galera clusters.
func TestMariaDBStatus_ShowsWhetherServerIsReplicating(t *testing.T) {
	for _, c := range []struct {
		counter, value string
		want           bool
	}{
		{"Slaves_running", "0", false},
		{"Slaves_running", "1", true},
		{"wsrep_cluster_size", "0", false},
		{"wsrep_cluster_size", "1", false},
		{"wsrep_cluster_size", "3", true},
	} {
		if got := statusShowsReplication(c.counter, c.value); got != c.want {
			t.Errorf("%s=%s: got %t, want %t", c.counter, c.value, got, c.want)
		}
	}
}

func TestShowReplicaStatus_UsesSyntaxOfServerVersion(t *testing.T) {
	for _, tt := range []struct {
		version         string
		flavour         string
		status, readers string
	}{
		{"8.0.11", MySQL, "SHOW SLAVE STATUS", "SHOW SLAVE HOSTS"},
		{"8.0.45", MySQL, "SHOW SLAVE STATUS", "SHOW SLAVE HOSTS"},
		{"8.4.0", MySQL, "SHOW REPLICA STATUS", "SHOW REPLICAS"},
		{"9.7.4", MySQL, "SHOW REPLICA STATUS", "SHOW REPLICAS"},
		{"10.6.1", MariaDB, "SHOW ALL REPLICAS STATUS", "SHOW REPLICA HOSTS"},
	} {
		status, readers := (Info{Flavour: tt.flavour, version: tt.version}).ReplicationStatusQueries()
		if status != tt.status || readers != tt.readers {
			t.Errorf("%s: got %q and %q, want %q and %q", tt.version, status, readers, tt.status, tt.readers)
		}
	}
}
