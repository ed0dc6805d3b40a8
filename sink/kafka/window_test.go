package kafka_test

import (
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/sink/kafka"
)

// A message reuses the headers of the previous one if the comparison finds no difference, so the
// comparison must cover each field that a header holds.
func TestHeaderComparison_IgnoresOnlySequenceNumber(t *testing.T) {
	before := kafkasync.Message{
		Topic:    "products",
		Key:      []byte("1"),
		Value:    []byte(`{"id":1}`),
		Op:       kafkasync.Updated,
		Pipeline: "shop",
		Table:    "public.products",
		Seq:      1, Committed: time.UnixMilli(1), Pos: "0/1", Delay: time.Minute,
	}
	free := []string{"Topic", "Partition", "Offset", "Key", "Value", "Seq"} // they are in no header, or in the last one

	for _, f := range reflect.VisibleFields(reflect.TypeFor[kafkasync.Message]()) {
		m := before
		field := reflect.ValueOf(&m).Elem().FieldByIndex(f.Index)
		switch value := field.Addr().Interface().(type) {
		case *string:
			*value += "x"
		case *[]byte:
			*value = []byte("2")
		case *time.Time:
			*value = value.Add(time.Millisecond)
		case *[]kafkasync.Header:
			*value = []kafkasync.Header{{Key: "new", Value: []byte("1")}}
		case *kafkasync.Op:
			*value = kafkasync.Created
		case *bool:
			*value = true
		case *uint32:
			*value++
		default:
			field.SetInt(field.Int() + 1)
		}

		if got, want := kafka.SameHeadersExceptSeq(&m, &before), slices.Contains(free, f.Name); got != want {
			t.Errorf("with another %s: got the same headers: %t, want %t", f.Name, got, want)
		}
	}
}
