package check

import (
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source/mysql/catalog"
	"github.com/kafkasync/kafkasync/source/mysql/server"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

func TestCheckRowImages_ReportsGeneratedColumnsThatMariaDBOmits(t *testing.T) {
	table := &catalog.Table{FullName: "shop.t", Columns: []catalog.Column{{Name: "id"}, {Name: "hash", Expression: "md5(`id`)"}}}

	for _, tt := range []struct {
		flavour, version string
		columns          []string // the key comes first
		want             kafkasync.Severity
	}{
		{server.MariaDB, "11.8.9-MariaDB", []string{"id"}, kafkasync.SeverityOK},
		{server.MariaDB, "11.8.9-MariaDB", []string{"id", "hash"}, kafkasync.SeverityWarning},
		{server.MariaDB, "11.8.9-MariaDB", []string{"hash"}, kafkasync.SeverityError},
		{server.MariaDB, "10.11.14-MariaDB", []string{"hash"}, kafkasync.SeverityOK},
		{server.MySQL, "26.7.0", []string{"hash"}, kafkasync.SeverityOK},
	} {
		c := tableChecker{
			report:   checkerOf(tt.flavour).report,
			sel:      sourcetest.Columns{table.FullName: tt.columns},
			server:   checkedServer{Facts: server.Facts{Version: tt.version}},
			captured: []*catalog.Table{table},
		}
		c.checkRowImages()

		if got := c.All(); got[0].ID != "M05" || got[0].Severity != tt.want {
			t.Errorf("%s with %v: got %+v, want M05 with the severity %v", tt.version, tt.columns, got, tt.want)
		}
	}
}
