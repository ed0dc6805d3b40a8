package mysql

import (
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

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

// chosenPosition is a position to which the pipeline is about to skip, and its server.
type chosenPosition struct {
	at     source.Position
	server gtid.UUID
}

// originOf returns the origin of the checkpoint. A skip clears the saved origin until the
// checkpoint next moves, so meanwhile only the node that chose the position knows its server.
func (r *resumer) originOf(checkpoint position, memory source.CaptureState) *origin {
	o := savedOrigin(memory)
	if chosen := r.chosen.Load(); o.file == "" && chosen != nil && chosen.at == checkpoint.encode() {
		o.filePosition = filePosition{chosen.server, unreadFile, firstOffset}
	}
	return o
}

// rememberStart records what the next stream must know if this one reads no transaction. An earlier
// stream may have published anything up to the end of the binlog.
func (s *stream) rememberStart(from *start, end position) {
	member := from.role.galera
	s.published = published{end: end.encode()}
	s.readAhead.Set(s.published)
	s.monitor.marks.earlier = from.origin.mark
	s.monitor.marks.record(member.markIfNeeded(), time.Now())
	if member.on && savedOrigin(s.memory).server != s.serverID {
		s.saveOrigin(transactionEnd{file: unreadFile, offset: firstOffset})
	}
}

func (s *stream) saveOrigin(e transactionEnd) {
	if e.file != "" {
		read := filePosition{s.serverID, e.file, uint32(min(e.offset, math.MaxUint32))}
		origin{read, s.monitor.marks.minutesAgo()}.save(s.memory)
	}
}
