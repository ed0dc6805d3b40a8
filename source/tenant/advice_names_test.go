package tenant

import "testing"

func TestForEach_RepeatsWholeStatementIfNameHasLineBreak(t *testing.T) {
	got := forEach([]string{"a", "b`"}, "ALTER TABLE `{tenant}`.`x\ny` FORCE;", 2)
	if want := "ALTER TABLE `a`.`x\ny` FORCE;\nALTER TABLE `b```.`x\ny` FORCE;"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
