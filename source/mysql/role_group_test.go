package mysql

import (
	"strings"
	"testing"
)

func TestRole_IsCutOffOutsideGroupMajority(t *testing.T) {
	for _, c := range []struct {
		states string // the first is the server's own
		role   role
		want   bool
	}{
		{"ONLINE ONLINE ONLINE", role{}, false},
		{"ONLINE ONLINE UNREACHABLE", role{}, false},
		{"ONLINE UNREACHABLE UNREACHABLE", role{}, true},
		{"ONLINE UNREACHABLE", role{}, true},
		{"RECOVERING ONLINE", role{readOnly: true}, false},
		{"ERROR", role{readOnly: true}, true},
		{"OFFLINE", role{readOnly: true}, true},
		{"OFFLINE", role{readOnly: true, applies: true}, false}, // now an ordinary replica
		{"OFFLINE", role{}, false},
	} {
		var members [][]string
		own := "1"
		for state := range strings.FieldsSeq(c.states) {
			members, own = append(members, []string{state, own}), "0"
		}
		r := c.role
		if r.setMembership(members); (r.cutOff != "") != c.want {
			t.Errorf("%s, %+v: got the reason %q, want cut off: %t", c.states, c.role, r.cutOff, c.want)
		}
	}
}
