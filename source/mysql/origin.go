package mysql

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/gtid"
	"github.com/kafkasync/kafkasync/source"
)

// origin is the server, binlog file and offset of the end of the last transaction read. It is saved
// with the checkpoint, in PipelineState.SourceSpecificState. The zero value means unknown.
type origin struct {
	filePosition

	// mark is set if the GTIDs were those of one Galera member only. It is some minutes old.
	mark galeraMark
}

// unreadFile is a placeholder file name, which means that nothing has been read yet.
const unreadFile = "unread.000001"

// unreadOn returns the place of a reader that has read nothing from a server yet.
func unreadOn(server gtid.UUID) filePosition { return filePosition{server, unreadFile, firstOffset} }

// save stores the mark as the file's directory, CLUSTER/SEQNO/, so that older releases can still
// parse the value.
func (o origin) save(memory source.CaptureState) {
	if o.mark != (galeraMark{}) {
		o.file = fmt.Sprintf("%s/%d/%s", o.mark.cluster, o.mark.seqno, o.file)
	}
	memory.SetSourceSpecificState(position{kind: kindFile, file: o.filePosition}.encode())
}

func savedOrigin(memory source.CaptureState) *origin {
	// Ignore anything after a space: some versions stored additional fields there.
	text, _, _ := strings.Cut(string(memory.SourceSpecificState()), " ")
	at, err := parsePosition(source.Position(text))
	if err != nil {
		return &origin{}
	}
	o := &origin{filePosition: at.file}
	if parts := strings.SplitN(o.file, "/", 3); len(parts) == 3 {
		if seqno, err := strconv.ParseUint(parts[1], 10, 64); err == nil {
			o.file, o.mark = parts[2], galeraMark{parseUUIDOrZero(parts[0]), seqno}
		}
	}
	return o
}

// galeraMark is a point in the history of a Galera cluster. It means the same on every member.
type galeraMark struct {
	cluster gtid.UUID
	seqno   uint64
}

func parseUUIDOrZero(text string) gtid.UUID {
	id, err := gtid.ParseUUID(text)
	if err != nil {
		return gtid.UUID{}
	}
	return id
}
