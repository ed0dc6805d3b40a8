package binlog

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/gtid"
	"github.com/kafkasync/kafkasync/source"
)

// Origin is the server, binlog file and offset of the end of the last transaction read. It is saved
// with the checkpoint, in PipelineState.SourceSpecificState. The zero value means unknown.
type Origin struct {
	FilePosition

	// Mark is set if the GTIDs were those of one Galera member only. It is some minutes old.
	Mark GaleraMark
}

// UnreadFile is a placeholder file name, which means that nothing has been read yet.
const UnreadFile = "unread.000001"

// UnreadOn returns the place of a reader that has read nothing from a server yet.
func UnreadOn(server gtid.UUID) FilePosition { return FilePosition{server, UnreadFile, FirstOffset} }

// Save stores the mark as the file's directory, CLUSTER/SEQNO/.
func (o Origin) Save(memory source.CaptureState) {
	if o.Mark != (GaleraMark{}) {
		o.File = fmt.Sprintf("%s/%d/%s", o.Mark.Cluster, o.Mark.Seqno, o.File)
	}
	memory.SetSourceSpecificState(Position{Kind: KindFile, File: o.FilePosition}.Encode())
}

// SavedOrigin returns the origin that Save has stored, or the zero value.
func SavedOrigin(memory source.CaptureState) *Origin {
	// Ignore anything after a space: some versions stored additional fields there.
	text, _, _ := strings.Cut(string(memory.SourceSpecificState()), " ")
	at, err := ParsePosition(source.Position(text))
	if err != nil {
		return &Origin{}
	}

	o := &Origin{FilePosition: at.File}
	if parts := strings.SplitN(o.File, "/", 3); len(parts) == 3 {
		if seqno, err := strconv.ParseUint(parts[1], 10, 64); err == nil {
			o.File = parts[2]
			o.Mark = GaleraMark{ParseUUIDOrZero(parts[0]), seqno}
		}
	}

	return o
}

// GaleraMark is a point in the history of a Galera cluster. It means the same on every member.
type GaleraMark struct {
	Cluster gtid.UUID
	Seqno   uint64
}

// ParseUUIDOrZero returns the zero UUID for a text that is none.
func ParseUUIDOrZero(text string) gtid.UUID {
	id, err := gtid.ParseUUID(text)
	if err != nil {
		return gtid.UUID{}
	}
	return id
}
