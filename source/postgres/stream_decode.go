package postgres

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pglogrepl"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// decodeReceivedMessages decodes the messages that have already arrived, until the batch is full.
func (s *stream) decodeReceivedMessages(ctx context.Context, b *source.Batch) error {
	var failed error
	for failed == nil && !b.IsFull() {
		whole := len(b.Changes)
		if s.decoder.IsDecodingBufferedTx() {
			failed = s.decoder.DecodeNextBufferedMessage(ctx, b)
		} else {
			m, ok, err := s.wire.nextMessage()
			if err != nil {
				return err
			}
			if !ok {
				break
			}
			failed = s.handleMessage(ctx, b, m.kind, m.body)
		}

		if failed != nil {
			b.Changes = b.Changes[:whole]
		}
	}

	end := min(s.decoder.End, s.monitor.positionLimit())
	if due := s.skipped.NextGapSaveTime(); end > s.at.LSN && (failed != nil || !time.Now().Before(due)) {
		s.at.LSN = end
		if err := s.skipped.RecordGapsForSkippedRows(ctx, s.at.Encode()); err != nil {
			return err
		}
		if err := s.monitor.tracker.Writes.SaveTruncates(ctx); err != nil {
			return err
		}
		s.reached.Store(uint64(s.at.LSN))
		b.Pos = s.at.Encode()
	}

	s.updateUnreadBytes()
	b.Behind = s.unreadBytes()

	if end := max(s.decoder.End, pglogrepl.LSN(s.openTxEnd.Load()+1)); len(b.Changes) > 0 && end > s.published {
		s.published = end
		s.failover.published.Set(s.at.WithLSN(end))
	}

	if b.Pos != "" {
		s.pendingErr = failed
		failed = nil
	}
	return failed
}

// handleMessage handles one protocol message of the server.
func (s *stream) handleMessage(ctx context.Context, b *source.Batch, kind byte, body []byte) error {
	switch kind {
	case 'd':
		return s.handleCopyData(ctx, b, body)
	case 'E':
		err := parseErrorResponse(body)
		if s.decoder.Binary && server.HasSQLState(err, "42883") {
			// A column, wanted or not, has no binary output function; aclitem[] is an example.
			s.plugin.textOnly.Store(true)
			return &kafkasync.Fault{What: "the server cannot send a column in binary form, so kafkasync switches to the pgoutput text format", Err: err}
		}
		return s.retryWithoutStreaming(s.explainIfServerCannotSendTx(err))
	case 'c', 'C': // CopyDone; CommandComplete alone if the server is shutting down
		s.failover.shutDown.Store(kind == 'C')
		return &kafkasync.Fault{What: "the server has ended the replication stream"}
	case 'N':
		return s.retryWithoutStreaming(checkNoticeForSkippedChanges(body))
	case 'S': // ParameterStatus
		return nil
	}
	return fmt.Errorf("reading the WAL: unexpected message %q", kind)
}

func (s *stream) handleCopyData(ctx context.Context, b *source.Batch, body []byte) error {
	var kind byte
	if len(body) > 0 {
		kind, body = body[0], body[1:]
	}

	switch kind {
	case 'w': // XLogData: start, end, clock, then a message of the plugin
		const header = 24
		if len(body) < header {
			return errors.New("reading the WAL: an XLogData message is truncated")
		}

		// The LSN is 0 for a Relation message.
		if lsn := pglogrepl.LSN(binary.BigEndian.Uint64(body)); lsn != 0 {
			s.changeLSN = lsn
		}
		return s.decoder.Decode(ctx, b, body[header:])
	case 'k':
		return s.handleKeepalive(body)
	default:
		return fmt.Errorf("reading the WAL: unknown replication message type %q", kind)
	}
}

// handleKeepalive handles a keepalive message, which holds the LSN up to which the server has
// decoded, its clock, and whether it wants a reply.
//
// The LSN becomes the position to resume from, unless the decoder is in the middle of a
// transaction's rows. Resuming there would skip the remaining rows. The pause between two chunks of
// an uncommitted transaction is safe, because the server would resend that whole transaction.
func (s *stream) handleKeepalive(body []byte) error {
	if len(body) < 17 {
		return errors.New("reading the WAL: a keepalive message is truncated")
	}

	end := pglogrepl.LSN(binary.BigEndian.Uint64(body))
	reply := body[16] == 1

	if !s.decoder.Open && end > s.decoder.End {
		s.decoder.End = end
	}

	if reply {
		return s.sendFeedback()
	}
	return nil
}
