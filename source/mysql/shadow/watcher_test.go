package shadow

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/source/mysql/ddl"
)

// replay shows a watcher some steps, and returns the tables that were swapped. A step is a
// statement, or "+TABLE" for inserted rows or "-TABLE" for deleted ones. A second table after a
// space is written by the same statement.
func replay(steps []string) (swapped []string) {
	w := NewWatcher(strings.ToLower)
	for _, step := range steps {
		if step[0] != '+' && step[0] != '-' {
			s := ddl.Parse(step, "shop", ddl.Dialect{})
			swapped = slices.AppendSeq(swapped, maps.Keys(w.ObserveStatement(&s).Swapped))
			continue
		}

		table, other, _ := strings.Cut(step[1:], " ")
		w.ObserveRows("shop."+table, step[0] == '+', func(name string) bool { return name == "shop."+other })
	}

	return swapped
}

// percona returns the statements of pt-online-schema-change, as the server logs them.
func percona() []string {
	const create = "CREATE DEFINER=`root`@`%` TRIGGER "
	return []string{
		"CREATE TABLE `shop`.`_t_new` (id int PRIMARY KEY)",
		create + "`pt_osc_shop_t_del` AFTER DELETE ON `shop`.`t` FOR EACH ROW " +
			"BEGIN DECLARE CONTINUE HANDLER FOR 1146 begin end; DELETE IGNORE FROM `shop`.`_t_new` WHERE `shop`.`_t_new`.`id` <=> OLD.`id`; END",
		create + "`pt_osc_shop_t_upd` AFTER UPDATE ON `shop`.`t` FOR EACH ROW REPLACE INTO `shop`.`_t_new` (`id`) VALUES (NEW.`id`)",
		create + "`pt_osc_shop_t_ins` AFTER INSERT ON `shop`.`T` FOR EACH ROW REPLACE INTO `shop`.`_t_new` (`id`) VALUES (NEW.`id`)",
		"+_t_new",
		"RENAME TABLE `shop`.`t` TO `shop`.`_t_old`, `shop`.`_t_new` TO `shop`.`t`",
	}
}

func ghost() []string {
	return []string{
		"create /* gh-ost */ table `shop`.`_t_gho` like `shop`.`t`",
		"+_t_gho",
		"alter /* gh-ost */ table `shop`.`t` rename `_t_del`",
		"alter /* gh-ost */ table `shop`.`_t_gho` rename `t`",
	}
}

func spirit() []string {
	return []string{
		"CREATE TABLE `_t_new` LIKE `t`",
		"CREATE TABLE `_t_chkpnt` (id int PRIMARY KEY, copier_watermark TEXT, checksum_watermark TEXT)",
		"+_t_new",
		"RENAME TABLE `t` TO `_t_old`, `_t_new` TO `t`",
	}
}

func TestWatcher_NeedsEveryStep(t *testing.T) {
	all := percona()
	if got := replay(all); !slices.Equal(got, []string{"shop.t"}) {
		t.Fatalf("got %q swapped, want shop.t", got)
	}

	for i, step := range all {
		if got := replay(slices.Delete(percona(), i, i+1)); got != nil {
			t.Errorf("without %s: got %q swapped, want nothing", step, got)
		}
	}
}

func TestWatcher_NeedsMarksOfTool(t *testing.T) {
	for _, tt := range []struct {
		steps []string
		at    int
		mark  string
	}{
		{percona(), 1, "pt_osc_"},
		{spirit(), 0, "LIKE `t`"},
		{spirit(), 1, "checksum_"},
		{spirit(), 1, "_chkpnt"},
		{ghost(), 0, "/* gh-ost */"},
		{ghost(), 2, "/* gh-ost */"},
		{ghost(), 3, "/* gh-ost */"},
	} {
		tt.steps[tt.at] = strings.Replace(tt.steps[tt.at], tt.mark, "", 1)
		if got := replay(tt.steps); got != nil {
			t.Errorf("with %s: got %q swapped, want nothing", tt.steps[tt.at], got)
		}
	}
}

func TestWatcher_ForgetsCopyInDoubt(t *testing.T) {
	for _, tt := range []struct {
		steps   []string
		before  int
		step    string
		swapped bool
	}{
		{percona(), 1, "ALTER TABLE _t_new ADD color int, DROP CHECK c, COMMENT 'UNIQUE'", true},
		{percona(), 2, "-_t_new t", true},
		{percona(), 5, "ALTER TABLE t ADD INDEX (id)", true},
		{percona(), 5, "CREATE TABLE IF NOT EXISTS t (id int)", true},
		{percona(), 5, "ALTER TABLE other ADD UNIQUE (id)", true},
		{percona(), 5, "DROP TRIGGER other.pt_osc_shop_t_del", true},
		{ghost(), 2, "-_t_gho", true},
		{ghost(), 1, "ALTER TABLE _t_gho CHANGE name title text", true},
		{spirit(), 1, "ALTER TABLE _t_new MODIFY id bigint, ALGORITHM=COPY", true},
		{spirit(), 3, "-_t_new", true},

		{percona(), 1, "+_t_new", false},
		{percona(), 3, "+_t_new", false},
		{percona(), 5, "-_t_new", false},
		{percona(), 5, "DROP TRIGGER IF EXISTS `shop`.`pt_osc_shop_t_del`", false},
		{percona(), 5, "TRUNCATE t", false},
		{percona(), 5, "TRUNCATE _t_new", false},
		{percona(), 5, "UPDATE _t_new SET id = 1", false},
		{percona(), 5, "ALTER TABLE t ADD color int", false},
		{percona(), 5, "ALTER TABLE _t_new DROP PARTITION p", false},
		{percona(), 5, "RENAME TABLE t TO x, staging TO t", false},
		{percona(), 5, "DROP DATABASE shop", false},
		{percona(), 1, "ALTER TABLE _t_new ADD (code int UNIQUE)", false},
		{percona(), 1, "CREATE UNIQUE INDEX i ON _t_new (code)", false},
		{percona(), 1, "ALTER TABLE _t_new ADD CONSTRAINT c CHECK (id > 0)", false},
		{percona(), 1, "ALTER TABLE _t_new DROP PRIMARY KEY, ADD PRIMARY KEY (code)", false},
		{percona(), 1, "ALTER TABLE _t_new PARTITION BY LIST (id) (PARTITION p VALUES IN (1))", false},
		{percona(), 1, "ALTER TABLE _t_new ADD FOREIGN KEY (shop) REFERENCES shops (id)", false},
		{percona(), 1, "ALTER TABLE _t_new RENAME COLUMN name TO title", false},
		{percona(), 1, "ALTER TABLE _t_new NOVELTY", false},
		{spirit(), 1, "+_t_new", false},
		{ghost(), 3, "+_t_gho", false},
		{ghost(), 3, "CREATE TABLE t (id int)", false},
	} {
		if got := replay(slices.Insert(tt.steps, tt.before, tt.step)); (got != nil) != tt.swapped {
			t.Errorf("with %s before step %d: got %q swapped, want a swap: %t", tt.step, tt.before, got, tt.swapped)
		}
	}
}

func TestWatcher_KeepsCopyAmongManyNewTables(t *testing.T) {
	var tenants []string
	for i := range maxCopies {
		tenants = append(tenants, fmt.Sprintf("CREATE TABLE tenant_%d.t (id int)", i))
	}

	if got := replay(slices.Insert(percona(), 5, tenants...)); got == nil {
		t.Error("got nothing swapped, want shop.t")
	}
}
