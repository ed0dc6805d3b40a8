package pgoutput

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"slices"

	"github.com/kafkasync/kafkasync/source/scratch"
)

// Blocks start at firstBlockSize bytes and grow to blockSize. A larger record gets a larger block.
const (
	firstBlockSize = 4 << 10
	blockSize      = 1 << 20
)

// spool buffers the records of one transaction: in memory and, after moveToFile, in an unnamed
// temporary file. It is written first, then read once, and can be truncated while being written. A
// record never spans blocks. The zero value is an empty spool.
type spool struct {
	blocks      []block
	file        *os.File
	memoryBytes int    // bytes of the blocks in memory
	buf         []byte // holds the block of the file that was read last
}

// block is a piece of a buffered transaction. It is held either in memory or in the transaction's
// temporary file. The oldest blocks are the ones in the file.
type block struct {
	data       []byte // nil once the block has been moved to the file
	fileOffset int64  // the block's offset in the file
	size       int
}

// spoolPosition is a position in a spool.
type spoolPosition struct{ block, offset int }

func (p spoolPosition) before(other spoolPosition) bool {
	return p.block < other.block || p.block == other.block && p.offset < other.offset
}

// end returns where the next record begins.
func (s *spool) end() spoolPosition {
	if len(s.blocks) == 0 {
		return spoolPosition{}
	}
	return spoolPosition{len(s.blocks) - 1, s.blocks[len(s.blocks)-1].size}
}

// write appends a record, and reports whether that allocated more memory.
func (s *spool) write(record []byte) (grown bool) {
	last := len(s.blocks) - 1
	if last < 0 || cap(s.blocks[last].data)-s.blocks[last].size < len(record) {
		size := blockSize
		if s.file == nil {
			size = min(size, max(firstBlockSize, s.memoryBytes))
		}
		size = max(size, len(record))

		s.blocks = append(s.blocks, block{data: make([]byte, 0, size)})
		s.memoryBytes += size
		last++
		grown = true
	}

	b := &s.blocks[last]
	b.data = append(b.data, record...)
	b.size = len(b.data)
	return grown
}

// truncateAt discards everything from the given position on.
func (s *spool) truncateAt(from spoolPosition) {
	if from.block >= len(s.blocks) {
		return
	}

	for i := range s.blocks[from.block+1:] {
		b := &s.blocks[from.block+1+i]
		s.memoryBytes -= cap(b.data)
		*b = block{}
	}
	s.blocks = s.blocks[:from.block+1]

	b := &s.blocks[from.block]
	b.size = from.offset
	if b.data != nil {
		b.data = b.data[:from.offset]
	}
}

// moveToFile moves the in-memory blocks to the file. After an error, only free may be called.
func (s *spool) moveToFile(dir string) (err error) {
	if s.file == nil {
		if s.file, err = scratch.File(dir, "kafkasync-transaction-"); err != nil {
			return err
		}
	}

	if !scratch.HasRoom(dir, s.memoryBytes) {
		return fmt.Errorf("less than %d MB are free in %s", (s.memoryBytes+scratch.Reserved)>>20, cmp.Or(dir, os.TempDir()))
	}

	var end int64
	for i := range s.blocks {
		b := &s.blocks[i]
		if b.data != nil {
			if _, err := s.file.WriteAt(b.data, end); err != nil {
				return err
			}
			b.data = nil
			b.fileOffset = end
		}
		end = b.fileOffset + int64(b.size)
	}

	s.memoryBytes = 0
	return nil
}

// readBlock returns the next block, which is valid until the next call, and removes it from the
// spool. It returns io.EOF after the last one.
func (s *spool) readBlock() ([]byte, error) {
	if len(s.blocks) == 0 {
		return nil, io.EOF
	}

	b := s.blocks[0]
	s.blocks[0] = block{}
	s.blocks = s.blocks[1:]

	if b.data != nil {
		s.memoryBytes -= cap(b.data)
		return b.data, nil
	}

	s.buf = slices.Grow(s.buf[:0], b.size)[:b.size]
	_, err := s.file.ReadAt(s.buf, b.fileOffset)
	return s.buf, err
}

// free releases the memory and the file. It is idempotent.
func (s *spool) free() {
	if s.file != nil {
		_ = s.file.Close() // an error does not matter, since nobody reads the file any more
	}
	*s = spool{}
}
