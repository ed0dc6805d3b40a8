package server

import (
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync"
)

// Only the message distinguishes the causes of error 1236. These are the servers' actual messages.
func TestBinlogFault_ClassifiesError1236(t *testing.T) {
	for text, want := range map[string]struct {
		class kafkasync.Class
		what  string
		lost  bool
	}{
		"Cannot replicate because the source purged required binary logs. Replicate the missing transactions from elsewhere": {
			kafkasync.Stop, "purged", true,
		},
		"Could not find first log file name in binary log index file": {kafkasync.Stop, "purged", true},
		"Could not find GTID state requested by slave in any binlog files. Probably the slave state is too old and required binlog files have been purged.": {
			kafkasync.Stop, "purged", true,
		},
		"Replica has more GTIDs than the source has, using the source's SERVER_UUID. This may indicate that the end of the binary log was truncated": {
			kafkasync.Stop, "lacks transactions", true,
		},
		"Error: connecting slave requested to start from GTID 0-1-900, which is not in the master's binlog":                               {kafkasync.Stop, "lacks transactions", true},
		"Client requested source to start replication from position > file size":                                                          {kafkasync.Stop, "lacks transactions", true},
		"A replica with the same server_uuid/server_id as this replica has connected to the source; the first event 'binlog.000001' at 4": {kafkasync.Wait, "the pipeline's server_id", false},
		"Binary log is not open": {kafkasync.Wait, "no binary log", false},
		"log event entry exceeded max_allowed_packet; Increase max_allowed_packet on source": {
			kafkasync.Wait, "max_allowed_packet", false,
		},
		"bogus data in log event; the first event 'binlog.000001' at 4": {kafkasync.Stop, "cannot read its own binlog", true},
		"binlog truncated in the middle of event; consider out of disk space on source; the first event 'binlog.000001' at 4": {
			kafkasync.Stop, "cannot read its own binlog", true,
		},
		"event read from binlog did not pass crc check; the first event 'binlog.000001' at 4": {kafkasync.Stop, "cannot read its own binlog", true},
		"Cannot replicate anonymous transaction when AUTO_POSITION = 1, at file binlog.1, position 4": {
			kafkasync.Stop, "without a GTID", false,
		},
		"something that nobody has thought of": {kafkasync.Stop, "refuses to send its binlog", false},
	} {
		got, lost := FaultForBinlogReadError(text)
		if lost != want.lost || got.Class != want.class || !strings.Contains(got.What, want.what) || got.Fix == "" {
			t.Errorf("%q: got %v (lost: %t), want %+v", text, got, lost, want)
		}
	}
}
