package kafkasync

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"strconv"
)

// ChangeID identifies the change that a message reports, by 32 hexadecimal digits. It is the same
// when the pipeline sends the change again, in the delay message, and after a redrive. Only in
// messages with Changes does it tell the changes of one row in one transaction apart.
func (m *Message) ChangeID() string {
	// A failover can lose a transaction, and give its position to another.
	commit := m.Pos + " " + strconv.FormatUint(uint64(m.Xid), 10)
	if m.Pos == "" {
		commit = strconv.FormatInt(m.Seq, 10)
	}

	// Applications store the result, so these bytes must never change.
	var text []byte
	for _, part := range []string{m.Pipeline, m.Table, string(m.Key), commit, string(m.Changes)} {
		text = fmt.Appendf(text, "%d:%s,", len(part), part)
	}
	text = strconv.AppendUint(text, uint64(m.Ordinal), 10)

	sum := sha256.Sum256(text)
	return hex.EncodeToString(sum[:16])
}
