package postgres_test

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source/postgres"
	"github.com/kafkasync/kafkasync/source/postgres/pgoutput"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

func TestCharset_ConvertsEachByteAsServerDoes(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, `CREATE FUNCTION utf8_of(b int, encoding name) RETURNS bytea LANGUAGE plpgsql AS $$
		BEGIN RETURN convert(set_byte('a', 0, b), encoding, 'UTF8');
		EXCEPTION WHEN untranslatable_character THEN RETURN NULL; END $$`)

	rows, _ := db.conn.Query(t.Context(), `SELECT pg_encoding_to_char(conforencoding)::text, b, utf8_of(b, pg_encoding_to_char(conforencoding))
		FROM pg_conversion, generate_series(1, 255) b
		WHERE contoencoding = pg_char_to_encoding('UTF8') AND pg_encoding_max_length(conforencoding) = 1`)

	var encoding string
	var b byte
	var want []byte
	tag, err := pgx.ForEachRow(rows, []any{&encoding, &b, &want}, func() error {
		charset, needed := pgoutput.CharsetOf(encoding)

		switch got := charset.ToUTF8([]byte{b}); {
		case encoding == "WIN1255" && b == 0xca: // Microsoft has defined it since
		case want == nil && (!needed || utf8.Valid(got)):
			t.Errorf("%s: got %q for the undefined byte %#x, want a charset that makes it invalid", encoding, got, b)
		case want != nil && needed && string(got) != string(want):
			t.Errorf("%s: got %q for the byte %#x, want %q", encoding, got, b, want)
		}
		return nil
	})
	if err != nil || tag.RowsAffected() == 0 {
		t.Fatalf("got %d rows and %v, want the server's conversions", tag.RowsAffected(), err)
	}
}

func TestStream_IgnoresUndefinedByteInUnreadColumn(t *testing.T) {
	tier.Set(t, tier.Integration)

	for format, typ := range map[string]string{"binary": "jsonb", "text": "text[]"} {
		t.Run(format, func(t *testing.T) {
			admin := newDatabase(t)
			original := admin.conn.Config().Database
			name := original + "_win"
			admin.run(t, "CREATE DATABASE "+name+" ENCODING 'WIN1252' TEMPLATE template0 LC_COLLATE 'C' LC_CTYPE 'C'")
			t.Cleanup(func() {
				if err := devtest.Postgres(t).DropDatabase(context.WithoutCancel(t.Context()), name); err != nil {
					t.Error(err)
				}
			})

			db := connectTo(t, strings.Replace(admin.url, original, name, 1), "SET client_encoding = UTF8",
				"CREATE TABLE größen (id int PRIMARY KEY, maß text, raw bytea, more "+typ+", note text)")
			s, err := postgres.New(postgres.Config{URL: db.url, Slot: name, Publication: "größen"}, postgres.Options{
				Pipeline: "shop", Application: "kafkasync test", Logger: slog.New(slog.DiscardHandler),
				Selector: columns{"public.größen": {"id", "maß", "raw", "more"}},
			})
			if err != nil {
				t.Fatal(err)
			}

			memory := sourcetest.NewState()
			head, err := s.PrepareFirstStart(t.Context(), memory)
			if err != nil {
				t.Fatal(err)
			}
			p := openRecorder(t, s, head, memory.AfterPipelineRestart())

			db.run(t, `INSERT INTO größen VALUES (1, '5 €', 'x', '{}', E'\x9d')`)
			p.wantLines(t, "public.größen c id=1 maß=5 € raw=x more={}")
		})
	}
}
