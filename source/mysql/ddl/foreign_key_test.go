package ddl

import (
	"reflect"
	"testing"
)

const shownTable = "CREATE TABLE `line` (\n" +
	"  `id` int NOT NULL COMMENT 'it''s \\\\',\n" +
	"  `a, b` enum('REFERENCES',')') DEFAULT ')',\n" +
	"  `at` timestamp NULL ON UPDATE CURRENT_TIMESTAMP,\n" +
	"  PRIMARY KEY (`id`),\n" +
	"  CONSTRAINT `up\n)` FOREIGN KEY (`id`, `a, b`) REFERENCES `other`.`or``ders` (`No(internal)`, `x`) ON DELETE CASCADE ON UPDATE RESTRICT,\n" +
	"  CONSTRAINT \"plain\" FOREIGN KEY (id) REFERENCES \"users\" (\"ON DELETE CASCADE\"),\n" +
	"  CONSTRAINT `positive` CHECK ((`id` > 0)) /*!80016 NOT ENFORCED */\n" +
	") ENGINE=InnoDB COMMENT='REFERENCES'"

func TestParseForeignKeys_ReadsAnyName(t *testing.T) {
	want := []ForeignKey{
		{"up\n)", []string{"id", "a, b"}, "other.or`ders", []string{"No(internal)", "x"}, []string{"ON DELETE CASCADE"}},
		{"plain", []string{"id"}, "shop.users", []string{"ON DELETE CASCADE"}, nil},
	}

	if got, err := ParseForeignKeys(shownTable, "shop"); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %q (%v), want %q", got, err, want)
	}
}

func TestParseForeignKeys_FailsRatherThanOmitKey(t *testing.T) {
	for _, shown := range []string{
		"",
		"CREATE TABLE t (a int, CONSTRAINT k FOREIGN KEY (a) REFERENCES p (id) ON DELETE ARCHIVE)",
		"CREATE TABLE t (a int, CONSTRAINT k FOREIGN KEY (a) REFERENCES p ON DELETE CASCADE)",
		"CREATE TABLE t (a int, CONSTRAINT k FOREIGN KEY (a, PERIOD b) REFERENCES p (id, PERIOD b))",
		"CREATE TABLE t (a int REFERENCES p (id) ON DELETE CASCADE)",
		"CREATE TABLE t (a int COMMENT '\\', CONSTRAINT k FOREIGN KEY (a) REFERENCES p (id) ON DELETE CASCADE)",
		"CREATE TABLE t (a int), CONSTRAINT k FOREIGN KEY (a) REFERENCES p (id) ON DELETE CASCADE)",
	} {
		if got, err := ParseForeignKeys(shown, "shop"); err == nil {
			t.Errorf("%s: got %q, want an error", shown, got)
		}
	}
}

func TestParse_TellsWhetherStatementAddsCascade(t *testing.T) {
	for sql, want := range map[string]bool{
		"ALTER TABLE t ADD FOREIGN KEY (a) REFERENCES p (id) ON UPDATE NO ACTION on delete set null": true,
		"CREATE TABLE t (a int REFERENCES p (id) ON /* always */ UPDATE CASCADE)":                    true,
		"ALTER TABLE t ADD FOREIGN KEY (a) REFERENCES p (id) ON DELETE RESTRICT":                     false,
		"ALTER TABLE t ADD at timestamp ON UPDATE CURRENT_TIMESTAMP COMMENT 'ON DELETE CASCADE'":     false,
	} {
		if got := Parse(sql, "shop", Dialect{}).AddsCascade; got != want {
			t.Errorf("%s: got %t, want %t", sql, got, want)
		}
	}
}

func FuzzParseForeignKeys(f *testing.F) {
	f.Add(shownTable)

	f.Fuzz(func(t *testing.T, shown string) {
		keys, _ := ParseForeignKeys(shown, "shop")
		for _, key := range keys {
			if len(key.Columns) == 0 || len(key.Columns) != len(key.ParentColumns) {
				t.Errorf("got %q, want as many columns in the parent as in the child", key)
			}
		}
	})
}
