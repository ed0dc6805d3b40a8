package events

import (
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"

	"github.com/kafkasync/kafkasync/source/scratch"
)

// chunkSize is how much of a compressed transaction is kept in memory.
const chunkSize = 1 << 20

// spool holds all but the first chunk of a compressed transaction, which may be a gigabyte. It is
// an unlinked file, so it never outlives the process. The page cache holds it while memory is free,
// and data that is consumed within about 30 seconds is not written to disk.
//
// If the disk is full or fails, the spool moves to memory. Waiting for the disk would stall the
// pipeline on this node, although another node with a healthy disk could run it.
//
// If the free method is never called, the garbage collector closes the file. A nil spool is empty.
type spool struct {
	file     *os.File
	inMemory bool  // file is a memory file
	from, to int64 // offsets of the unread bytes
}

const spoolName = "kafkasync-transaction-"

// newSpool returns a spool for size bytes in dir; "" is the system's temporary directory.
func newSpool(dir string, size int) (s *spool, err error) {
	s = new(spool)
	if scratch.HasRoom(dir, size) {
		s.file, err = scratch.File(dir, spoolName)
	}
	if s.file == nil {
		s.inMemory = true
		s.file, err = memoryFile()
	}

	if err != nil {
		return nil, fmt.Errorf("writing a compressed transaction to a temporary file: %w", err)
	}

	return s, nil
}

// Write appends b.
func (s *spool) Write(b []byte) (n int, err error) {
	n, err = s.file.WriteAt(b, s.to)
	if err != nil && !s.inMemory {
		if err = s.moveToMemory(); err == nil {
			n, err = s.file.WriteAt(b, s.to)
		}
	}

	s.to += int64(n)

	if err != nil {
		return n, fmt.Errorf("writing a compressed transaction to a temporary file: %w", err)
	}
	return n, nil
}

// moveToMemory copies the unread bytes to a memory file, which replaces the disk file.
func (s *spool) moveToMemory() error {
	file, err := memoryFile()
	if err != nil {
		return err
	}

	if _, err := io.Copy(io.NewOffsetWriter(file, s.from), io.NewSectionReader(s.file, s.from, s.to-s.from)); err != nil {
		return errors.Join(err, file.Close())
	}

	_ = s.file.Close()
	s.file = file
	s.inMemory = true
	return nil
}

// Read implements io.Reader.
func (s *spool) Read(b []byte) (int, error) {
	if s.size() == 0 {
		return 0, io.EOF
	}

	n, err := s.file.ReadAt(b[:min(len(b), s.size())], s.from)
	s.from += int64(n)
	if err != nil {
		return n, fmt.Errorf("reading a compressed transaction from its temporary file: %w", err)
	}

	return n, nil
}

// size returns the number of unread bytes.
func (s *spool) size() int {
	if s == nil {
		return 0
	}
	return int(s.to - s.from)
}

// updateCRC adds the spool's next n bytes to the CRC-32 crc. It returns the new CRC, and the
// spool's bytes after those n. It does not advance the read position.
func (s *spool) updateCRC(crc uint32, n int) (sum uint32, rest []byte, err error) {
	if s == nil {
		return crc, nil, nil
	}

	all := io.NewSectionReader(s.file, s.from, s.to-s.from)
	for buf := make([]byte, 64<<10); n > 0; {
		took, err := io.ReadFull(all, buf[:min(n, len(buf))])
		if err != nil {
			return 0, nil, fmt.Errorf("reading a compressed transaction from its temporary file: %w", err)
		}

		crc = crc32.Update(crc, crc32.IEEETable, buf[:took])
		n -= took
	}

	rest, err = io.ReadAll(all)
	return crc, rest, err
}

// trimEnd removes up to n bytes from the end. It returns how many of the n bytes it could not
// remove.
func (s *spool) trimEnd(n int) (left int) {
	took := min(n, s.size())
	if took > 0 {
		s.to -= int64(took)
	}
	return n - took
}

// free closes the file. It is idempotent.
func (s *spool) free() {
	if s != nil && s.file != nil {
		_ = s.file.Close() // the data is discarded anyway
		*s = spool{}
	}
}
