package server

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"
)

// The server purges its binlog by age or size, even if a reader still needs it. The functions in
// this file find out how long the server keeps its binlog.

// RDSRetention is the binlog retention of Amazon RDS. RDS has its own setting, and purges earlier
// than the server's variables indicate.
type RDSRetention struct {
	Detected bool
	Hidden   bool   // the user may not read the setting
	Hours    string // "" means that RDS purges a file as soon as it is backed up
}

// queryRDSRetention reads the RDS setting. On other servers, the table is missing or access is
// denied.
func queryRDSRetention(ctx context.Context, c *Session, dataDir string) RDSRetention {
	hours, err := Query[string](ctx, c, "reading the binlog retention period of RDS",
		"SELECT value FROM mysql.rds_configuration WHERE name = 'binlog retention hours'")

	switch {
	case err == nil && len(hours) == 1:
		return RDSRetention{Detected: true, Hours: hours[0]}
	case IsMissingPrivilege(err) && strings.Contains(dataDir, rdsDataDir):
		return RDSRetention{Detected: true, Hidden: true}
	}
	return RDSRetention{}
}

// BinlogRetention returns how long the server keeps its binlog; 0 means forever. It must not be
// called on Amazon RDS if the user may not read RDS's own retention setting (f.rds.hidden).
func (f Facts) BinlogRetention() (time.Duration, error) {
	switch {
	case f.RDS.Detected:
		const saved = 5 * time.Minute // how often RDS backs up the binlog
		hours, err := strconv.Atoi(cmp.Or(f.RDS.Hours, "0"))
		return max(saved, time.Duration(hours)*time.Hour), err
	case f.PurgesBinlogImmediately():
		return time.Second, nil
	case f.VariableIs("binlog_expire_logs_auto_purge", "OFF"):
		return 0, nil
	}

	// MySQL 8.0 has two settings, and uses the one that is not 0.
	for _, setting := range []struct {
		name string
		unit time.Duration
	}{{"binlog_expire_logs_seconds", time.Second}, {"expire_logs_days", 24 * time.Hour}} {
		value := f.Variables[setting.name]
		if value == "" {
			continue
		}

		n, err := strconv.ParseFloat(value, 64) // MariaDB allows fractional days
		if n != 0 || err != nil {
			return time.Duration(n * float64(setting.unit)), err
		}
	}

	return 0, nil
}

// PurgesBinlogImmediately reports whether a binlog file is purged as soon as no connection reads
// it. Azure does so if the retention is 0; elsewhere, 0 means forever.
func (f Facts) PurgesBinlogImmediately() bool {
	return f.DetectProvider() == azure && f.VariableIs("binlog_expire_logs_seconds", "0")
}

// NeedsConnectedReplicasToPurge reports whether the server purges its binlog only while enough
// replicas are connected (MariaDB 11.4 or later).
func (f Facts) NeedsConnectedReplicasToPurge() bool {
	return cmp.Or(f.Variables["slave_connections_needed_for_purge"], "0") != "0"
}

// BinlogSizeLimit returns the binlog size limit of Percona Server or MariaDB 11.4 and later, or ""
// if there is none. MariaDB also calls the variable max_binlog_total_size.
func (f Facts) BinlogSizeLimit() string {
	bytes, err := strconv.ParseUint(f.Variables["binlog_space_limit"], 10, 64)
	if err != nil || bytes == 0 {
		return ""
	}
	return fmt.Sprintf("%d MiB", (bytes-1)>>20+1)
}

// DescribeChangesAtRisk describes which changes the server would purge if the pipeline stopped
// reading the binlog. It returns "" if there are none.
func (f Facts) DescribeChangesAtRisk(retention time.Duration) string {
	var which []string
	if retention > 0 {
		which = append(which, "older than "+FormatRetention(retention))
	}
	if limit := f.BinlogSizeLimit(); limit != "" {
		which = append(which, "more than "+limit+" behind the end of the binlog")
	}

	if which == nil {
		return ""
	}

	risk := "unread changes that are " + strings.Join(which, " or ") + ", because the server purges them from its binlog"
	if f.NeedsConnectedReplicasToPurge() {
		risk += ". The server's disk may also fill up, because the server does not purge binlog files while too few replicas are " +
			"connected (slave_connections_needed_for_purge)"
	}

	return risk
}

// FormatRetention formats two or more whole days as "3 days", and any other duration as Go does,
// such as "36h0m0s".
func FormatRetention(d time.Duration) string {
	const day = 24 * time.Hour
	if d < 2*day || d%day != 0 {
		return d.String()
	}
	return fmt.Sprintf("%d days", d/day)
}
