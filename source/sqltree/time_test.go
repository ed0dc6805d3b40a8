package sqltree_test

import (
	"testing"

	"github.com/kafkasync/kafkasync/source/sqltree"
)

func TestRelativeTime_IsRecognizedInEverySpelling(t *testing.T) {
	for literal, want := range map[string]struct{ is, may bool }{
		`'now'`:                         {true, true},
		`' NOW '`:                       {true, true},
		`'now()'`:                       {true, true},
		`E'now'`:                        {true, true},
		`$$now$$`:                       {true, true},
		`$at$today$at$`:                 {true, true},
		`'yesterday 11:30 pm'`:          {true, true},
		`'12:00+02 tomorrow'`:           {true, true},
		`'today allballs'`:              {true, true},
		`'today 12:00 CEST'`:            {true, true},
		`'today 12:00 America/Phoenix'`: {true, true},
		`'[now,infinity)'`:              {true, true},
		`'{"today",tomorrow}'`:          {true, true},

		`'(sale,now)'`: {false, true},
		`E'\x6eow'`:    {false, true},
		`U&'\006eow'`:  {false, true},
		"'n'\n'ow'":    {false, true},
		`'Buy now'`:    {false, true},
		`'%now%'`:      {false, true},

		`'unknown'`:    {},
		`'2026-01-02'`: {},
		`E'\n'`:        {},
		`now()`:        {},
		`"now"`:        {},
	} {
		tokens, _ := sqltree.Lex(literal, sqltree.Syntax{})
		if got := len(tokens) > 0 && tokens[0].IsRelativeTime(); got != want.is {
			t.Errorf("IsRelativeTime(%s): got %t, want %t", literal, got, want.is)
		}

		if got := sqltree.MayHaveRelativeTime("SELECT 'a', f((" + literal + "))"); got != want.may {
			t.Errorf("MayHaveRelativeTime(%s): got %t, want %t", literal, got, want.may)
		}
	}
}
