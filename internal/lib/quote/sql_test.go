package quote_test

import (
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/source/sqltree"
)

// The tests of each source's check paste the same forms into the servers' own clients.
func FuzzSQL(f *testing.F) {
	addNames(f)

	f.Fuzz(func(t *testing.T, text string) {
		postgres, mySQL := sqltree.Syntax{}, sqltree.Syntax{MySQL: true}
		wantOneToken := func(syntax sqltree.Syntax, quoted string) {
			if got, _ := syntax.NextToken(quoted + "; DROP TABLE canary"); got != quoted {
				t.Errorf("got the token %q, want %q", got, quoted)
			}
		}

		wantOneToken(postgres, strings.TrimPrefix(quote.PostgresName("x"+text), "U&"))
		wantOneToken(postgres, quote.PostgresText(text))
		wantOneToken(mySQL, quote.MySQLName("x"+text))
		if literal := quote.MySQLText(text); !strings.HasPrefix(literal, "CONVERT(0x") {
			wantOneToken(mySQL, literal)
		}

		for _, line := range []string{quote.PostgresName(text), quote.PostgresText(text), quote.SQLComment(text)} {
			if strings.ContainsAny(line, "\r\n") {
				t.Errorf("got %q, want one line", line)
			}
		}
	})
}
