package state

import (
	"bytes"
	"encoding/hex"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/sink"
	"github.com/kafkasync/kafkasync/source"
)

// The bytes of a command are kept in logs on disk: a difference here means that
// a cluster cannot be upgraded. Add a version instead.
func TestEncode_BytesAreStable(t *testing.T) {
	tests := []struct {
		command Command
		want    string
	}{
		{SetClusterID{ClusterID: "c1"}, "0101" + "000000026331"},
		{
			GrantLease{Pipeline: "shop", Holder: "a", Micros: 1_700_000_000_000_000},
			"0201" + "0000000473686f70" + "0000000161" + "00060a24181e4000",
		},
		{
			Commit{Pipeline: "shop", Epoch: 3, N: 7, Position: "0/16", SourceState: "0/15", MinutesAgo: "0/1", Rows: map[string]int64{"t": 9}},
			"0303" + "0000000473686f70" + "0000000000000003" + "0000000000000007" + "00000004302f3136" +
				"00000004302f3135" + "00000003302f31" + "0000000000000001" + "0000000174" + "0000000000000009",
		},
		{
			SetRowCounts{Pipeline: "shop", Epoch: 3, Counts: map[string]source.RowCount{"t": {Rows: 9, Measured: true}}},
			"1101" + "0000000473686f70" + "0000000000000003" + "0000000000000001" + "0000000174" + "0000000000000009" + "01",
		},
		{
			ReserveSequenceNumbers{Pipeline: "shop", Epoch: 3, Ceiling: -1},
			"0401" + "0000000473686f70" + "0000000000000003" + "ffffffffffffffff",
		},
		{MarkDatabaseSetupStarted{Pipeline: "", Epoch: 1}, "0501" + "00000000" + "0000000000000001"},
		{
			SetCapturedTables{
				Pipeline: "shop", Epoch: 3,
				Covered: []source.Coverage{{Table: "t", ID: "9", Since: "0/1", Until: "0/2", ListedAt: 5}, {
					Table: "u", DropTime: 6, DropState: source.DropDue, DropKey: source.NewColumnList([]string{"k"}), RenamedTo: "v",
				}},
				Gaps: []source.Gap{{Table: "t", From: "0/1", To: "0/3", Cause: "x", Kind: source.GapInitial}},
			}, "0603" + "0000000473686f70" + "0000000000000003" +
				"0000000000000002" + "0000000174" + "0000000139" + "00000003302f31" + "00000003302f32" +
				"0000000000000005" + "0000000000000000" +
				"0000000175" + "000000000000000000000000" +
				"0000000000000000" + "0000000000000006" + "00000003647565" + "0000000000000001" + "000000016b" + "0000000176" +
				"0000000000000001" + "0000000174" + "00000003302f31" + "00000003302f33" + "0000000178" +
				"00000007696e697469616c",
		},
		{
			SetCapturedTables{Pipeline: "shop", Epoch: 3},
			"0603" + "0000000473686f70" + "0000000000000003" + "0000000000000000" + "0000000000000000",
		},
		{
			SkipChanges{Pipeline: "shop", Epoch: 3, Position: "0/16", Cause: "x"},
			"0701" + "0000000473686f70" + "0000000000000003" + "00000004302f3136" + "0000000178",
		},
		{DropPipeline{Pipeline: "shop", Epoch: 3}, "0801" + "0000000473686f70" + "0000000000000003"},
		{
			RegisterDelayedTopic{
				Pipeline: "shop",
				Epoch:    3,
				Pair:     kafkasync.Pair{Topic: "t", Delay: 5 * time.Minute, ID: "x", Ends: []int64{7, 0}},
			},
			"0901" + "0000000473686f70" + "0000000000000003" + "0000000174" + "00000045d964b800" + "0000000178" +
				"0000000000000002" + "0000000000000007" + "0000000000000000",
		},
		{
			RegisterDelayedTopic{Pipeline: "shop", Epoch: 3, Pair: kafkasync.Pair{Topic: "t", Delay: time.Millisecond}},
			"0901" + "0000000473686f70" + "0000000000000003" + "0000000174" + "00000000000f4240" + "00000000" +
				"0000000000000000",
		},
		{
			SetDelayRules{
				Member:     "a",
				DelayRules: []DelayRule{{Topics: "shop.*", Delay: time.Second}, {Topics: "t", Delay: 5 * time.Minute}},
			},
			"0a01" + "0000000161" + "0000000000000002" + "0000000673686f702e2a" + "000000003b9aca00" + "0000000174" +
				"00000045d964b800",
		},
		{SetDelayRules{Member: "a"}, "0a01" + "0000000161" + "0000000000000000"},
		{
			UnregisterDelayedTopic{Topic: "t", Delay: 5 * time.Minute, Revision: 4},
			"0b01" + "0000000174" + "00000045d964b800" + "0000000000000004",
		},
		{
			SaveBackfill{
				Pipeline: "shop",
				ID:       2,
				Revision: 3,
				Data:     "{}",
				Closed:   []source.Gap{{Table: "t", From: "0/1", To: "0/3", Cause: "x"}},
			},
			"0c02" + "0000000473686f70" + "0000000000000002" + "0000000000000003" + "000000027b7d" +
				"0000000000000001" + "0000000174" + "00000003302f31" + "00000003302f33" + "0000000178" + "00000000",
		},
		{
			UpdateTopicOffsets{Pipeline: "shop", Epoch: 3, Topics: []sink.Topic{{Name: "t", ID: "x", Ends: []int64{7}}}},
			"1201" + "0000000473686f70" + "0000000000000003" + "0000000000000001" + "0000000174" + "0000000178" +
				"0000000000000001" + "0000000000000007",
		},
		{
			Put{Bucket: "s", Key: "shop", Value: "{}", Epoch: 3},
			"0d01" + "0000000173" + "0000000473686f70" + "000000027b7d" + "0000000000000003",
		},
	}

	for _, tt := range tests {
		if got := hex.EncodeToString(Encode(tt.command)); got != tt.want {
			t.Errorf("%#v: got %s, want %s", tt.command, got, tt.want)
		}

		data, err := hex.DecodeString(tt.want)
		if err != nil {
			t.Fatal(err)
		}
		got, err := Decode(data)
		if err != nil || !reflect.DeepEqual(got, tt.command) {
			t.Errorf("%s: got %#v, %v, want %#v", tt.want, got, err, tt.command)
		}
	}
}

func TestDecode_RejectsMalformedCommands(t *testing.T) {
	whole := Encode(Commit{Pipeline: "shop", Epoch: 3, N: 7, Position: "0/16", SourceState: "0/15"})
	tests := map[string][]byte{
		"nothing":              {},
		"no version":           {1},
		"an unknown kind":      {99, 1},
		"kind zero":            {0, 1},
		"a newer version":      {byte(kindMarkSetupStarted), 2, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1},
		"version zero":         {byte(kindMarkSetupStarted), 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1},
		"a newer commit":       append([]byte{byte(kindCommit), 4}, whole[2:]...),
		"an older commit":      append([]byte{byte(kindCommit), 1}, whole[2:]...),
		"something left over":  append(bytes.Clone(whole), 0),
		"a length beyond it":   {byte(kindSetClusterID), 1, 0, 0, 0, 9, 'x'},
		"a length beyond 2 GB": {byte(kindSetClusterID), 1, 0xff, 0xff, 0xff, 0xff, 'x'},
		"a count beyond it": append(Encode(MarkDatabaseSetupStarted{Pipeline: "shop"}),
			0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff),
	}
	tests["a count beyond it"][0] = byte(kindSetCapturedTables)

	ends := Encode(RegisterDelayedTopic{Pipeline: "shop", Epoch: 3, Pair: testPair("t", time.Second)})
	delayRules := Encode(SetDelayRules{Member: "a"})
	tests["one end too few"] = ends[:len(ends)-8]
	tests["a newer registration"] = append([]byte{byte(kindRegisterTopic), 2}, ends[2:]...)
	tests["a count of rules beyond it"] = append(delayRules[:len(delayRules)-1], 1)
	tests["a newer unregistration"] = append([]byte{byte(kindUnregisterTopic), 2},
		Encode(UnregisterDelayedTopic{Topic: "t"})[2:]...)

	for i := range whole {
		tests["the first bytes of one, "+hex.EncodeToString(whole[:i])] = whole[:i]
	}

	for name, data := range tests {
		if got, err := Decode(data); err == nil {
			t.Errorf("%s: got %#v, want an error", name, got)
		}
	}
}

func FuzzDecodeCommand(f *testing.F) {
	for _, c := range []Command{
		SetClusterID{ClusterID: "c1"},
		GrantLease{Pipeline: "shop", Holder: "a", Micros: 1},
		Commit{Pipeline: "shop", Epoch: 3, N: 7, Position: "0/16", SourceState: "0/15"},
		ReserveSequenceNumbers{Pipeline: "shop", Epoch: 3, Ceiling: 9},
		MarkDatabaseSetupStarted{Pipeline: "shop", Epoch: 3},
		SetCapturedTables{
			Pipeline: "shop", Epoch: 3, Covered: []source.Coverage{{Table: "t", ID: "9", Since: "0/1", Until: "0/2"}},
			Gaps: []source.Gap{{Table: "t", From: "0/1", To: "0/3", Cause: "x"}},
		},
		SkipChanges{Pipeline: "shop", Epoch: 3, Position: "0/16", Cause: "x"},
		DropPipeline{Pipeline: "shop", Epoch: 3},
		RegisterDelayedTopic{Pipeline: "shop", Epoch: 3, Pair: testPair("t", time.Second)},
		SetDelayRules{Member: "a", DelayRules: []DelayRule{{Topics: "t*", Delay: time.Second}}},
		SetDelayRules{Member: "a"},
		SetDelayRules{Member: "paused/shop", DelayRules: []DelayRule{{Delay: 7}}},
		Put{Bucket: "stores", Key: "shop", Value: "{}", Epoch: 3},
		Put{Bucket: "topics", Key: "shop", Value: "t"}.Patch(&State{}),
		SetCapturedTables{Pipeline: "shop", Covered: []source.Coverage{{Table: "t"}}}.Patch(&State{}),
		UnregisterDelayedTopic{Topic: "t", Delay: time.Second, Revision: 4},
		SaveBackfill{
			Pipeline: "shop",
			ID:       2,
			Revision: 3,
			Data:     "x",
			Closed:   []source.Gap{{Table: "t", To: "0/3", Cause: "x"}},
		},
	} {
		f.Add(Encode(c))
	}

	f.Add([]byte{3, 1, 0, 0, 0, 200})
	f.Add(append([]byte{6, 1}, make([]byte, 4+8+8+8)...))
	f.Fuzz(func(t *testing.T, data []byte) {
		c, err := Decode(data)
		if err != nil {
			return
		}

		s := New()
		_, _ = s.Apply(c) // must not panic either
		written := Encode(c)
		if _, current := c.commandKind().versions(); data[1] == current && !bytes.Equal(written, data) {
			t.Errorf("%x is %#v, which encodes to %x", data, c, written)
		}
		if again, err := Decode(written); err != nil || !reflect.DeepEqual(again, c) {
			t.Errorf("%#v is %x, which decodes to %#v, %v", c, written, again, err)
		}
	})
}

func FuzzEncodeCommand(f *testing.F) {
	f.Add("shop", "a", uint64(1), uint64(2), int64(-3))
	f.Add("", "\x00\xff", ^uint64(0), uint64(0), int64(1<<62))
	f.Fuzz(func(t *testing.T, pipeline, text string, epoch, n uint64, number int64) {
		for _, c := range []Command{
			SetClusterID{ClusterID: text},
			GrantLease{Pipeline: pipeline, Holder: text, Micros: number},
			Commit{
				Pipeline:    pipeline,
				Epoch:       epoch,
				N:           n,
				Position:    source.Position(text),
				SourceState: source.Position(pipeline),
			},
			ReserveSequenceNumbers{Pipeline: pipeline, Epoch: epoch, Ceiling: number},
			MarkDatabaseSetupStarted{Pipeline: pipeline, Epoch: epoch},
			SetCapturedTables{
				Pipeline: pipeline, Epoch: epoch,
				Covered: []source.Coverage{{Table: text, Since: source.Position(pipeline)}, {ID: text}},
				Gaps:    []source.Gap{{Table: pipeline, To: source.Position(text)}, {Cause: text, Kind: source.GapKind(pipeline)}},
			},
			SkipChanges{Pipeline: pipeline, Epoch: epoch, Position: source.Position(text), Cause: pipeline},
			DropPipeline{Pipeline: pipeline, Epoch: epoch},
			RegisterDelayedTopic{Pipeline: pipeline, Epoch: epoch, Pair: kafkasync.Pair{
				Topic: text, Delay: time.Duration(number), ID: pipeline, Ends: []int64{number, -number},
			}},
			SetDelayRules{
				Member:     strings.ReplaceAll(text, "/", ""), // see migrate.go
				DelayRules: []DelayRule{{Topics: pipeline, Delay: time.Duration(number)}, {Topics: text}},
			},
			Put{Bucket: text, Key: pipeline, Value: text, Epoch: epoch},
			UnregisterDelayedTopic{Topic: text, Delay: time.Duration(number), Revision: n},
			SaveBackfill{
				Pipeline: pipeline,
				ID:       epoch,
				Revision: n,
				Data:     text,
				Closed:   []source.Gap{{Table: pipeline, To: source.Position(text)}},
			},
		} {
			got, err := Decode(Encode(c))
			if err != nil || !reflect.DeepEqual(got, c) {
				t.Errorf("got %#v, %v, want %#v", got, err, c)
			}
		}
	})
}
