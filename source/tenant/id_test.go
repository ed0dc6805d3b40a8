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
	text := func() string {
		alphabet := []rune("aA.,-[]\"'`\\ \n\x01ü")
		runes := make([]rune, 1+random.IntN(6))
		for i := range runes {
			runes[i] = alphabet[random.IntN(len(alphabet))]
		}
		return string(runes)
	}

	for range 5000 {
		name, number := text(), strconv.Itoa(random.IntN(200)-100)
		composite := "[" + string(source.AppendJSONString(nil, text())) + "," + number + "]"

		for form, key := range map[source.KeyForm]string{source.KeyNumber: number, source.KeyString: text(), source.KeyComposite: composite} {
			id := ID(name, key, form)
			if got, ok := keyOf(id, form); !ok || got != key || Of(id) != name || !json.Valid([]byte(id)) {
				t.Fatalf("%s: got the tenant %q and the key %q (%t), want %q and %q", id, Of(id), got, ok, name, key)
			}
		}
	}
}

func TestKeyOf_RefusesOtherSpellings(t *testing.T) {
	for _, id := range []string{"", "42", `["a"]`, `[1,"b"]`, `["","b"]`, `["a", "b"]`, `["\u0061","b"]`, `["a","b"`, `["a","b",1]`, `["a",1]`} {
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
