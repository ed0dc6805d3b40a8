package consumer

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/gtid"
)

// positionReached reports whether a pipeline has published everything up to the target pos, which
// has the format of a message's `pos` header. The first argument is the pipeline's current
// position.
func positionReached(position, pos string) (bool, error) {
	kind, at, _ := strings.Cut(position, ":")
	var passed, ok bool
	var example string

	switch kind {
	case "mysql":
		ours, err := gtid.ParseSet(at)
		theirs, err2 := gtid.ParseSet(pos)
		passed = ours.Contains(theirs)
		ok = err == nil && err2 == nil && !theirs.Empty()
		example = "3e11fa47-71ca-11e1-9e33-c80aa9429562:23"
	case "mariadb":
		ours, err := gtid.ParseMariaPosition(at)
		theirs, err2 := gtid.ParseMariaPosition(pos)
		passed = ours.Reached(theirs)
		ok = err == nil && err2 == nil && !theirs.Empty()
		example = "0-1-100"
	case "file": // both are the end of a transaction on the same server
		_, at, _ = strings.Cut(at, ":") // the server's id comes first
		base, ours, valid := parseBinlogPosition(at)
		other, theirs, fits := parseBinlogPosition(pos)
		passed = slices.Compare(ours[:], theirs[:]) >= 0
		ok = valid && fits && base == other
		example = "binlog.000003:157"
	default: // system:timeline:LSN
		ours, valid := parseLSN(position[strings.LastIndexByte(position, ':')+1:])
		theirs, fits := parseLSN(pos)
		// Ours is the end of a transaction and theirs the start of a commit record, so equal LSNs
		// mean that pos is not reached yet.
		passed = ours > theirs
		ok = valid && fits
		example = "0/16B3748"
	}

	if !ok {
		return false, fmt.Errorf("consumer: position %q cannot be compared with the pipeline's position %q: expected a value such as %s",
			pos, position, example)
	}
	return passed, nil
}

func parseLSN(text string) (uint64, bool) {
	high, low, _ := strings.Cut(text, "/")
	h, err := strconv.ParseUint(high, 16, 32)
	l, err2 := strconv.ParseUint(low, 16, 32)
	return h<<32 | l, err == nil && err2 == nil
}

func parseBinlogPosition(text string) (base string, position [2]uint64, ok bool) {
	colon := strings.LastIndexByte(text, ':')
	dot := strings.LastIndexByte(text[:max(colon, 0)], '.')
	if dot <= 0 {
		return "", position, false
	}

	number, err := strconv.ParseUint(text[dot+1:colon], 10, 32)
	offset, err2 := strconv.ParseUint(text[colon+1:], 10, 64)
	return text[:dot], [2]uint64{number, offset}, err == nil && err2 == nil
}
