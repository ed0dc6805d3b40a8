package ddl

import "testing"

func TestParse_NamesTheViewOrFunctionThatIsDefined(t *testing.T) {
	type defined struct{ view, function string }

	for want, statements := range map[defined][]string{
		{view: "shop.v"}: {
			"CREATE VIEW v AS SELECT 1",
			"CREATE OR REPLACE ALGORITHM=UNDEFINED DEFINER=`a`@`%` SQL SECURITY DEFINER VIEW `v` AS SELECT 1",
			"CREATE ALGORITHM=MERGE DEFINER=`role` SQL SECURITY INVOKER VIEW IF NOT EXISTS shop.v (a) AS SELECT 1",
			"ALTER ALGORITHM=TEMPTABLE DEFINER=`a`@`%` SQL SECURITY DEFINER VIEW `v` AS SELECT 1",
		},
		{function: "other.f"}: {
			"CREATE DEFINER=`a`@`%` FUNCTION `other`.`f`(n int) RETURNS int RETURN n",
			"CREATE OR REPLACE DEFINER=`a`@`%` AGGREGATE FUNCTION IF NOT EXISTS other.f(n int) RETURNS int RETURN n",
		},
		{}: {
			"CREATE TABLE view (function int)",
			"CREATE DEFINER=`a`@`%` PROCEDURE p() CREATE VIEW v AS SELECT 1",
			"ALTER FUNCTION f COMMENT 'x'",
			"DROP FUNCTION f",
			"CREATE VIEW",
		},
	} {
		for _, sql := range statements {
			s := Parse(sql, "shop", Dialect{})
			if got := (defined{s.View, s.Function}); got != want {
				t.Errorf("%s: got %+v, want %+v", sql, got, want)
			}
		}
	}
}
