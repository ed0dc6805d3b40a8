package delayer

import "github.com/kafkasync/kafkasync/internal/kafka/group"

// commitMeta is the metadata committed with each offset. The partition's next owner uses it to
// check that the offset is still valid, and every node uses it to report the backlog.
type commitMeta struct {
	id              string // topic ID, which changes when the topic is recreated
	end             int64  // last known end offset
	resumeTimestamp int64  // timestamp to resume from after a log truncation, in Unix milliseconds
	next            int64  // when the next message is due, in Unix milliseconds; 0 if none is known

	// truncated is true if the broker lost the end of its log while this member was reading it. The
	// next owner of the partition could not detect that itself, because by then the log may have
	// grown past the committed offset again, with different records.
	//
	// In the commit metadata, this flag is stored by making the end offset negative.
	truncated bool

	// delayRemoved is true if the topic no longer had this delay at the time of the commit, and no
	// message was left to resend. If the delay is configured again later, the records written in
	// the meantime can be skipped.
	//
	// In the commit metadata, this flag is stored as an optional fourth number.
	delayRemoved bool
}

func (m commitMeta) String() string {
	if m.truncated {
		m.end = ^m.end
	}
	if m.delayRemoved {
		return group.FormatMetadata(m.id, m.end, m.resumeTimestamp, m.next, 1)
	}
	return group.FormatMetadata(m.id, m.end, m.resumeTimestamp, m.next)
}

// parseCommitMeta parses the output of commitMeta.String. It returns false for any other text.
func parseCommitMeta(text string) (n commitMeta, ok bool) {
	n.id, ok = group.ParseMetadata(text, &n.end, &n.resumeTimestamp, &n.next)
	if !ok {
		var released int64
		n.id, ok = group.ParseMetadata(text, &n.end, &n.resumeTimestamp, &n.next, &released)
		n.delayRemoved = released != 0
	}

	if n.end < 0 {
		n.truncated = true
		n.end = ^n.end
	}
	return n, ok
}
