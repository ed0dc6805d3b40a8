package group

import (
	"errors"
	"fmt"

	"github.com/kafkasync/kafkasync"
)

// Decoder decodes record headers into messages. It interns header strings.
type Decoder struct {
	strings map[string]string
	// The previous message's values, which the next message usually repeats.
	pipeline, table, installation, pos string
}

// Bit flags that track which required headers the decoder has seen. A valid message has each of
// these headers exactly once.
const (
	hasOp = 1 << iota
	hasPipeline
	hasTable
	hasSeq
	hasTime
	hasAll = 1<<iota - 1
)

// ErrForeign is the error for a record written by another program.
var ErrForeign = errors.New("the record is not a kafkasync message: it has none of the headers op, pipeline, table, seq and ts")

// DecodeHeaders sets the fields of m from headers, and calls onUnknown for each header that has no
// field. After an error, m holds what could be decoded.
func (d *Decoder) DecodeHeaders(m *kafkasync.Message, headers []Header, onUnknown func(name string, value []byte)) error {
	found := 0
	var errs error
	for i := range headers {
		h := &headers[i]
		is := 0
		var err error
		switch string(h.Name) {
		case "op":
			is = hasOp
			err = m.SetHeader("op", h.Value)
		case "seq":
			is = hasSeq
			err = m.SetHeader("seq", h.Value)
		case "ts":
			is = hasTime
			err = m.SetHeader("ts", h.Value)
		case "delay":
			err = m.SetHeader("delay", h.Value)
		case "delayed":
			err = m.SetHeader("delayed", h.Value)
		case "sweep", "routine", "dropped", "changes", "ordinal", "merged-delay":
			err = m.SetHeader(d.intern(h.Name), h.Value)
		case "xid":
			err = m.SetHeader("xid", h.Value)
		case "pipeline":
			is = hasPipeline
			m.Pipeline = d.internIfChanged(&d.pipeline, h.Value)
		case "table":
			is = hasTable
			m.Table = d.internIfChanged(&d.table, h.Value)
		case "installation":
			m.Installation = d.internIfChanged(&d.installation, h.Value)
		case "for":
			m.For = d.intern(h.Value)
		case "pos":
			if string(h.Value) != d.pos { // constant within a transaction
				d.pos = string(h.Value)
			}
			m.Pos = d.pos
		default:
			onUnknown(d.intern(h.Name), h.Value)
		}

		if err == nil && found&is != 0 {
			err = fmt.Errorf("the record has the header %s twice", h.Name)
		}
		if err != nil {
			errs = errors.Join(errs, err)
		}
		found |= is
	}

	if found == 0 {
		return ErrForeign
	}
	if found != hasAll {
		errs = errors.Join(errors.New("the record is not a kafkasync message: "+
			"it lacks one of the headers op, pipeline, table, seq and ts"), errs)
	}
	return errs
}

// internIfChanged returns b as an interned string, and stores it in *previous. It skips
// the map lookup in the common case that b equals *previous.
func (d *Decoder) internIfChanged(previous *string, b []byte) string {
	if string(b) != *previous {
		*previous = d.intern(b)
	}
	return *previous
}

const (
	// maxStrings limits the number of interned strings. Only records that other programs wrote can
	// reach the limit.
	maxStrings = 1000
	// maxInterned is the maximum length of an interned string. Recurring strings are short.
	maxInterned = 256
)

// intern returns b as a string, which all messages with the same text share.
func (d *Decoder) intern(b []byte) string {
	if s, ok := d.strings[string(b)]; ok {
		return s
	}

	s := string(b)
	if len(s) > maxInterned {
		return s
	}

	if d.strings == nil || len(d.strings) >= maxStrings {
		d.strings = map[string]string{}
	}
	d.strings[s] = s
	return s
}
