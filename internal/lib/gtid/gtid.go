// Package gtid parses, prints and compares the global transaction ids of MySQL and MariaDB. It
// determines which transactions a server has executed, and whether the server has, or ever had, the
// transactions of a position.
//
// Equal values print as equal strings, in the server's own format but without MySQL's line breaks.
// Parse errors say what input was expected. MySQL's tagged GTIDs are supported.
//
// The two flavours differ. A MySQL Set lists every transaction that it contains. A MariaPosition
// holds only the newest transaction of each domain; it does not show which transactions came
// earlier in another server's binlog.
package gtid

import (
	"encoding/hex"
	"fmt"
	"strconv"
	"strings"
)

// UUID identifies the MySQL server on which a transaction originated.
type UUID [16]byte

// ParseUUID parses a UUID in MySQL's format, ignoring case.
func ParseUUID(text string) (u UUID, err error) {
	plain := strings.ReplaceAll(text, "-", "")
	decoded, err := hex.DecodeString(plain)
	if err != nil || len(decoded) != len(u) {
		return u, fmt.Errorf("%q is not a UUID", text)
	}

	copy(u[:], decoded)
	if !strings.EqualFold(u.String(), text) {
		return u, fmt.Errorf("%q is not a UUID in the standard format; expected %s", text, u)
	}
	return u, nil
}

func (u UUID) String() string {
	text := hex.EncodeToString(u[:])
	return text[:8] + "-" + text[8:12] + "-" + text[12:16] + "-" + text[16:20] + "-" + text[20:]
}

// ID is the GTID of one MySQL transaction.
type ID struct {
	Source UUID
	Tag    string // in lower case; usually ""
	Number int64  // starts at 1
}

func (id ID) String() string {
	text := id.Source.String() + ":"
	if id.Tag != "" {
		text += id.Tag + ":"
	}
	return text + strconv.FormatInt(id.Number, 10)
}

// maxNumber is the largest transaction number that MySQL assigns.
const maxNumber = 1<<63 - 2

func parseTransactionNumber(text string) (int64, error) {
	// Check for digits first, because ParseInt would accept a sign.
	if text == "" || strings.Trim(text, "0123456789") != "" {
		return 0, fmt.Errorf("%q is not a transaction number", text)
	}
	n, err := strconv.ParseInt(text, 10, 64)
	if err != nil || n < 1 || n > maxNumber {
		return 0, fmt.Errorf("transaction number %s is out of range: expected 1 to %d", text, int64(maxNumber))
	}
	return n, nil
}

// isTag reports whether lower-case text is a valid GTID tag.
func isTag(text string) bool {
	const maxTag = 32
	if text == "" || len(text) > maxTag || text[0] >= '0' && text[0] <= '9' {
		return false
	}
	return strings.Trim(text, "abcdefghijklmnopqrstuvwxyz_0123456789") == ""
}
