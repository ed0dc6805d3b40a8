package status

import (
	"slices"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/source"
)

// warnsOfUnlimitedWAL reports whether a pipeline's status says that its WAL may fill the disk.
func warnsOfUnlimitedWAL(db source.Server) bool {
	warner, ok := db.(source.Warner)
	if !ok {
		return false
	}

	problems, _ := warner.Warnings()
	return slices.ContainsFunc(problems, func(f kafkasync.Fault) bool { return f.Kind == faultkind.UnlimitedWAL })
}
