package tenant

import (
	"encoding/json"
	"math/rand/v2"
	"strconv"
	"testing"

	"github.com/kafkasync/kafkasync/source"
)

func TestID_PutsTenantBeforeKey(t *testing.T) {
	for _, tt := range []struct {
		tenant, key string
		form        source.KeyForm
		want        string
	}{
		{"tenant_7", "42", source.KeyNumber, `["tenant_7",42]`},
		{"tenant_7", "42", source.KeyString, `["tenant_7","42"]`},
		{"tenant_7", `["a",1]`, source.KeyComposite, `["tenant_7","a",1]`},
		{`a","b`, `"]`, source.KeyString, `["a\",\"b","\"]"]`},
	} {
		if got := ID(tt.tenant, tt.key, tt.form); got != tt.want {
			t.Errorf("got %s, want %s", got, tt.want)
		}
	}
}

func TestID_GivesBackAnyTenantAndKey(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	randomText := func() string {
		alphabet := []rune("aA.,-[]\"'`\\ \n\x01ü")
		runes := make([]rune, 1+random.IntN(6))
		for i := range runes {
			runes[i] = alphabet[random.IntN(len(alphabet))]
		}
		return string(runes)
	}

	for range 5000 {
		name := randomText()
		number := strconv.Itoa(random.IntN(200) - 100)
		keys := map[source.KeyForm]string{
			source.KeyNumber:    number,
			source.KeyComposite: "[" + string(source.AppendJSONString(nil, randomText())) + "," + number + "]",
			source.KeyString:    randomText(),
		}

		for form, key := range keys {
			id := ID(name, key, form)

			if !json.Valid([]byte(id)) {
				t.Fatalf("got the ID %s, want valid JSON", id)
			}
			if got := Of(id); got != name {
				t.Fatalf("%s: got the tenant %q, want %q", id, got, name)
			}
			if got, ok := keyOf(id, form); !ok || got != key {
				t.Fatalf("%s: got the key %q and %t, want %q and true", id, got, ok, key)
			}
		}
	}
}

func TestKeyOf_RefusesOtherSpellings(t *testing.T) {
	ids := []string{
		"", "42", `["a"]`, `[1,"b"]`, `["","b"]`,
		`["a", "b"]`, `["\u0061","b"]`, `["a","b"`, `["a","b",1]`, `["a",1]`,
	}

	for _, id := range ids {
		if key, ok := keyOf(id, source.KeyString); ok {
			t.Errorf("%s: got the key %q, want none", id, key)
		}
	}
}

func TestCursor_ContinuesAfterDroppedTenant(t *testing.T) {
	at := ParseCursor(Cursor{Tenant: "b", After: "7"}.String())

	if got, _ := at.Seek([]string{"a", "b", "c"}); got != at {
		t.Errorf("got %v, want %v", got, at)
	}
	if got, ok := at.Seek([]string{"a", "b1", "c"}); !ok || got != (Cursor{Tenant: "b1"}) {
		t.Errorf("without b: got %v, want the beginning of b1", got)
	}
	if got, ok := at.Next().Seek([]string{"a", "b"}); ok {
		t.Errorf("after the last tenant: got %v, want the end", got)
	}
}
