//go:build !linux

package events

import (
	"os"

	"github.com/kafkasync/kafkasync/source/scratch"
)

// memoryFile creates a temporary file, because only Linux has memfd_create.
func memoryFile() (*os.File, error) { return scratch.File("", spoolName) }
