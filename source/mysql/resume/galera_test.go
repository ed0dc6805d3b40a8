package resume

import (
	"errors"
	"testing"

	"github.com/kafkasync/kafkasync/internal/lib/gtid"
	"github.com/kafkasync/kafkasync/source/mysql/binlog"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

func TestGalera_WithoutSharedGTIDsRefusesCheckpointOfAnotherMember(t *testing.T) {
	ownGTIDs := server.Role{Applies: true, Galera: server.GaleraMember{On: true}}
	sharedGTIDs := server.Role{Applies: true, Galera: server.GaleraMember{On: true, SharesGTIDs: true}}
	onlyMember := server.Role{Galera: server.GaleraMember{On: true}}

	member := &server.Session{Server: server.Info{UUID: gtid.UUID{1}}}
	elsewhere := binlog.FilePosition{Server: gtid.UUID{2}, File: "binlog.000003", Offset: 157}
	unmarked := &binlog.Origin{FilePosition: elsewhere}
	marked := &binlog.Origin{FilePosition: elsewhere, Mark: binlog.GaleraMark{Cluster: gtid.UUID{3}, Seqno: 40}}

	for name, tt := range map[string]struct {
		role   server.Role
		origin *binlog.Origin
		want   error
	}{
		"both number alone":             {ownGTIDs, marked, errOtherNumbering},
		"only this one numbers alone":   {ownGTIDs, unmarked, errOtherNumbering},
		"only the other numbered alone": {sharedGTIDs, marked, errOtherNumbering},
		"an unknown origin":             {ownGTIDs, &binlog.Origin{}, errOtherNumbering},
		"shared GTIDs":                  {sharedGTIDs, unmarked, nil},
		"the only member":               {onlyMember, &binlog.Origin{}, nil},
		"an operator's position":        {ownGTIDs, nil, nil},
	} {
		checkpoint := binlog.Position{Kind: binlog.KindMariaDB, Origin: tt.origin}

		got := requireSameNumbering(t.Context(), member, tt.role, checkpoint)
		if !errors.Is(got, tt.want) {
			t.Errorf("%s: got the error %v, want %v", name, got, tt.want)
		}
	}
}
