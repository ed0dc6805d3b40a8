package database

import (
	"testing"
)

func TestParsePosition_AcceptsLSNsAndGTIDs(t *testing.T) {
	pg, my := &Postgres{}, &MySQL{}
	tests := []struct {
		of       Server
		position string
		want     Position
		ok       bool
	}{
		{pg, "", 0, true},
		{pg, "7710595686971586722:1:0/23B7AF8", 0x23B7AF8, true},
		{pg, "7710595686971586722:3:1A/0", 0x1A_0000_0000, true},
		{pg, "0/23B7AF8", 0, false},
		{pg, "7710595686971586722:1:23B7AF8", 0, false},
		{pg, "7710595686971586722:1:0/XYZ", 0, false},
		{my, "", 0, true},
		{my, "mysql:3e11fa47-71ca-11e1-9e33-c80aa9429562:1-23", 23, true},
		{my, "mysql:3e11fa47-71ca-11e1-9e33-c80aa9429562:1", 1, true},
		{my, "mariadb:0-1-100", 100, true},
		{my, "mariadb:", 0, false},
	}

	for _, tt := range tests {
		got, err := tt.of.ParsePosition(tt.position)
		if got != tt.want || (err == nil) != tt.ok {
			t.Errorf("%T: ParsePosition(%q): got %d and error %v, want %d and success %t",
				tt.of, tt.position, got, err, tt.want, tt.ok)
		}
	}
}
