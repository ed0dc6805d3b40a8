package state

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/source"
)

// stateAfter returns the state after a lease with epoch 1, and some commands.
func stateAfter(t *testing.T, commands ...Command) *State {
	t.Helper()

	s := New()
	for _, c := range slices.Concat([]Command{GrantLease{Pipeline: "shop"}}, commands) {
		decoded, err := Decode(Encode(c))
		if err == nil {
			_, err = s.Apply(decoded)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return &s
}

// commandsFor returns the commands that store the lists of some tables.
func commandsFor(tables []string) []Patchable {
	set := SetCapturedTables{Pipeline: "shop", Epoch: 1, Gaps: []source.Gap{{Table: tables[0], To: "0/1"}}}
	for _, table := range tables {
		set.Covered = append(set.Covered, source.Coverage{Table: table, ID: "id of " + table})
	}

	put := QueryOnlyTablesBucket().Put("shop", tables)
	put.Epoch = 1
	return []Patchable{set, put}
}

func TestPatch_HasTheEffectOfItsCommandInFewBytes(t *testing.T) {
	const maxBytes = 400

	var tables []string
	for i := range 1000 {
		tables = append(tables, fmt.Sprint("public.table_", i))
	}
	before := commandsFor(tables)

	for i, next := range commandsFor(slices.Insert(tables[1:], 500, "public.new")) {
		patch := next.Patch(stateAfter(t, before[i]))

		got := EncodeSnapshot(*stateAfter(t, before[i], patch))
		if want := EncodeSnapshot(*stateAfter(t, before[i], next)); !bytes.Equal(got, want) {
			t.Errorf("%T: got another state after the patch, want that after the command", next)
		}
		if size := len(Encode(patch)); size > maxBytes {
			t.Errorf("%T: got %d bytes, want at most %d", next, size, maxBytes)
		}
	}
}

func TestPatch_IsRejectedIfStaleOrFenced(t *testing.T) {
	other := commandsFor([]string{"public.other"})

	for i, c := range commandsFor([]string{"public.t"}) {
		patch := c.Patch(stateAfter(t))

		for want, s := range map[error]*State{
			ErrStalePatch: stateAfter(t, other[i]),
			ErrFenced:     stateAfter(t, GrantLease{Pipeline: "shop"}),
		} {
			before := EncodeSnapshot(*s)
			if _, err := s.Apply(patch); !errors.Is(err, want) || !bytes.Equal(EncodeSnapshot(*s), before) {
				t.Errorf("%T: got %v, want %v and an unchanged state", c, err, want)
			}
		}
	}
}

// Logs on disk hold such bytes.
func TestPatch_StoredBytesKeepTheirEffect(t *testing.T) {
	const (
		hashOfABC = "00000020" + "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad"
		// of a list without entries
		hashOfZero = "00000020" + "af5570f5a1810b7af78caf4bc70a660f0df51e42baf91d4de5b2328de0e83dfc"
		shopAtOne  = "0000000473686f70" + "0000000000000001"
		one        = "0000000000000001"
		zero       = "0000000000000000"
	)
	entry := "0000000174" + strings.Repeat("00000000", 3)
	times := zero + zero
	base := Put{Bucket: "b", Key: "shop", Value: "abc"}

	for stored, same := range map[string]Command{
		"0f01" + "0000000162" + shopAtOne + hashOfABC + one + "0000000178" + one + "0000000000000002": Put{
			Bucket: "b", Key: "shop", Value: "xbc",
		},
		"1301" + shopAtOne + hashOfZero + one + "00000029" + one + entry + times + zero + zero + zero: SetCapturedTables{
			Pipeline: "shop", Epoch: 1, Covered: []source.Coverage{{Table: "t"}},
		},
		"1001" + shopAtOne + hashOfZero + one + "00000019" + one + entry + zero + zero + zero: SetCapturedTables{
			Pipeline: "shop", Epoch: 1, Covered: []source.Coverage{{Table: "t"}},
		},
	} {
		data, err := hex.DecodeString(stored)
		if err != nil {
			t.Fatal(err)
		}
		patch, err := Decode(data)
		if err != nil {
			t.Fatal(err)
		}

		if !bytes.Equal(EncodeSnapshot(*stateAfter(t, base, patch)), EncodeSnapshot(*stateAfter(t, base, same))) {
			t.Errorf("%s: got another state, want that after %+v", stored, same)
		}
	}
}
