package mysql

import (
	"errors"
	"testing"

	"github.com/kafkasync/kafkasync/internal/lib/gtid"
)

func TestGalera_WithoutSharedGTIDsRefusesCheckpointOfAnotherMember(t *testing.T) {
	ownGTIDs := role{applies: true, galera: galeraMember{on: true}}
	sharedGTIDs := role{applies: true, galera: galeraMember{on: true, sharesGTIDs: true}}
	onlyMember := role{galera: galeraMember{on: true}}

	member := &session{server: server{uuid: gtid.UUID{1}}}
	elsewhere := FilePosition{Server: gtid.UUID{2}, File: "binlog.000003", Offset: 157}
	unmarked := &Origin{FilePosition: elsewhere}
	marked := &Origin{FilePosition: elsewhere, Mark: GaleraMark{Cluster: gtid.UUID{3}, Seqno: 40}}

	for name, tt := range map[string]struct {
		role   role
		origin *Origin
		want   error
	}{
		"both number alone":             {ownGTIDs, marked, errOtherNumbering},
		"only this one numbers alone":   {ownGTIDs, unmarked, errOtherNumbering},
		"only the other numbered alone": {sharedGTIDs, marked, errOtherNumbering},
		"an unknown origin":             {ownGTIDs, &Origin{}, errOtherNumbering},
		"shared GTIDs":                  {sharedGTIDs, unmarked, nil},
		"the only member":               {onlyMember, &Origin{}, nil},
		"an operator's position":        {ownGTIDs, nil, nil},
	} {
		checkpoint := Position{Kind: KindMariaDB, Origin: tt.origin}

		got := requireSameNumbering(t.Context(), member, tt.role, checkpoint)
		if !errors.Is(got, tt.want) {
			t.Errorf("%s: got the error %v, want %v", name, got, tt.want)
		}
	}
}
