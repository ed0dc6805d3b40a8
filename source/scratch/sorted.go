package scratch

import (
	"bufio"
	"bytes"
	"container/heap"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
)

const (
	// maxChunkBytes limits the entries that a SortedSet sorts in memory at a time.
	maxChunkBytes = 8 << 20
	// entryOverhead is the memory of an entry besides its bytes.
	entryOverhead = 32
	// readBufferBytes is the memory of each chunk while the set is read.
	readBufferBytes = 8 << 10
)

var errNoRoom = errors.New("the disk has too little free space")

// SortedSet collects byte strings, and then returns each once, in ascending order. It writes them
// to a file in sorted chunks, and merges those while it is read. The file takes at most half of the
// free space. A set that fits into one chunk needs no file.
type SortedSet struct {
	dir  string
	file *os.File
	size int64 // of the file

	unsorted      [][]byte
	unsortedBytes int

	chunks  chunkHeap
	reading bool
	last    []byte // nil before the first entry is read
	left    int
}

// NewSortedSet returns an empty set. See File for dir.
func NewSortedSet(dir string) *SortedSet { return &SortedSet{dir: dir} }

// Len returns the number of unread entries. It may count an entry as often as it was added.
func (s *SortedSet) Len() int { return s.left + len(s.unsorted) }

// Add adds a copy of an entry. It must not be called after Next.
func (s *SortedSet) Add(entry []byte) error {
	s.unsorted = append(s.unsorted, bytes.Clone(entry))
	s.unsortedBytes += len(entry) + entryOverhead
	if s.unsortedBytes < maxChunkBytes {
		return nil
	}

	if err := s.spill(s.takeChunk()); err != nil {
		return fmt.Errorf("writing a temporary file: %w", err)
	}
	return nil
}

// takeChunk sorts and encodes the entries in memory. Each is the length of the prefix that it
// shares with the entry before it, the length of the rest, and the rest.
func (s *SortedSet) takeChunk() (encoded []byte) {
	slices.SortFunc(s.unsorted, bytes.Compare)

	var previous []byte
	for _, entry := range s.unsorted {
		shared := 0
		for shared < min(len(entry), len(previous)) && entry[shared] == previous[shared] {
			shared++
		}

		encoded = binary.AppendUvarint(encoded, uint64(shared))
		encoded = binary.AppendUvarint(encoded, uint64(len(entry)-shared))
		encoded = append(encoded, entry[shared:]...)
		previous = entry
	}

	s.left += len(s.unsorted)
	s.unsorted = s.unsorted[:0]
	s.unsortedBytes = 0
	return encoded
}

func (s *SortedSet) spill(encoded []byte) (err error) {
	if s.file == nil {
		if s.file, err = File(s.dir, "kafkasync-sort-"); err != nil {
			return err
		}
	}
	if !HasRoom(s.dir, int(s.size)+len(encoded)) {
		return errNoRoom
	}
	if _, err := s.file.Write(encoded); err != nil {
		return err
	}

	s.chunks = append(s.chunks, newChunk(io.NewSectionReader(s.file, s.size, int64(len(encoded)))))
	s.size += int64(len(encoded))
	return nil
}

// Next returns the next entry, which the caller may keep but not change, or io.EOF after the last.
func (s *SortedSet) Next() ([]byte, error) {
	if !s.reading {
		if err := s.startReading(); err != nil {
			return nil, err
		}
	}

	for len(s.chunks) > 0 {
		first := s.chunks[0]
		isNew := s.last == nil || !bytes.Equal(first.entry, s.last)
		if isNew {
			s.last = append([]byte{}, first.entry...)
		}
		s.left--

		switch more, err := first.advance(); {
		case err != nil:
			return nil, err
		case more:
			heap.Fix(&s.chunks, 0)
		default:
			heap.Pop(&s.chunks)
		}

		if isNew {
			return s.last, nil
		}
	}
	return nil, io.EOF
}

func (s *SortedSet) startReading() error {
	if len(s.unsorted) > 0 {
		s.chunks = append(s.chunks, newChunk(bytes.NewReader(s.takeChunk())))
	}
	s.unsorted = nil
	s.reading = true

	for _, c := range s.chunks {
		if _, err := c.advance(); err != nil { // no chunk is empty
			return err
		}
	}
	heap.Init(&s.chunks)
	return nil
}

// Close frees the file.
func (s *SortedSet) Close() {
	if s.file != nil {
		_ = s.file.Close() // nothing reads it any more
	}
}

// chunk reads the result of takeChunk.
type chunk struct {
	in    *bufio.Reader
	entry []byte
}

func newChunk(in io.Reader) *chunk { return &chunk{in: bufio.NewReaderSize(in, readBufferBytes)} }

// advance reads the next entry, if there is one.
func (c *chunk) advance() (more bool, _ error) {
	shared, err := binary.ReadUvarint(c.in)
	if errors.Is(err, io.EOF) {
		return false, nil
	}

	var rest uint64
	if err == nil {
		rest, err = binary.ReadUvarint(c.in)
	}
	if err == nil {
		c.entry = append(c.entry[:shared], make([]byte, rest)...)
		_, err = io.ReadFull(c.in, c.entry[shared:])
	}

	if errors.Is(err, io.EOF) { // the caller would take it for the end of the set
		err = io.ErrUnexpectedEOF
	}
	if err != nil {
		return false, fmt.Errorf("reading a temporary file: %w", err)
	}
	return true, nil
}

// chunkHeap implements heap.Interface.
type chunkHeap []*chunk

func (h *chunkHeap) Len() int           { return len(*h) }
func (h *chunkHeap) Less(i, j int) bool { return bytes.Compare((*h)[i].entry, (*h)[j].entry) < 0 }
func (h *chunkHeap) Swap(i, j int)      { (*h)[i], (*h)[j] = (*h)[j], (*h)[i] }
func (h *chunkHeap) Push(c any)         { *h = append(*h, c.(*chunk)) }

func (h *chunkHeap) Pop() any {
	last := (*h)[len(*h)-1]
	*h = (*h)[:len(*h)-1]
	return last
}
