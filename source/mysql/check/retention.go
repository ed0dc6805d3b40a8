package check

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/source/mysql/binlog"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

const (
	minRetention  = time.Hour
	goodRetention = 7 * 24 * time.Hour
)

// checkRetention checks how long the server keeps its binlog.
func (c settingsChecker) checkRetention(f checkedServer) {
	c.hintIfBinlogMayNeverBePurged(f)

	if f.RDS.Detected {
		c.checkRDSRetention(f)
		return
	}

	kept, err := f.BinlogRetention()
	if err != nil {
		c.reportFailure(finding.BinlogRetention, fmt.Errorf("reading the binlog retention period of %s: %w", f.name, err))
		return
	}

	const why = "if kafkasync is down for longer than the binlog is kept, the unread changes are lost and recorded as a gap"
	settings := []string{"binlog_expire_logs_seconds = 604800"}
	if days := f.Variables["expire_logs_days"]; !c.dialer.MariaDB && days != "" && days != "0" {
		// MySQL 8.0 allows only one of expire_logs_days and binlog_expire_logs_seconds to be
		// non-zero.
		settings = []string{"expire_logs_days = 0", settings[0]}
	}
	fix := f.AdviceToSetVariables("this keeps 7 days of binlog; make sure that the disk has room for it", settings...).Text.String()

	limit := f.BinlogSizeLimit()
	more := f.AdviceToSetVariables("0 means no limit; if you need a limit, choose a size that holds 7 days of binlog", "binlog_space_limit = 0").Text.String()
	early := f.oldestBinlogAge > 0 && f.oldestBinlogAge < min(cmp.Or(kept, goodRetention), goodRetention)

	switch {
	case f.PurgesBinlogImmediately():
		c.Errorf(finding.BinlogRetention, why, fix,
			"Azure deletes the binlog of %s as soon as no client is reading it: binlog_expire_logs_seconds is 0", f.name)
	case kept > 0 && kept < minRetention:
		c.Errorf(finding.BinlogRetention, why, fix, "%s keeps its binlog for only %s", f.name, kept)
	case early && limit != "":
		c.Warnf(finding.BinlogRetention, why, more,
			"%s keeps only %s of binlog, which covers the last %s", f.name, limit, f.oldestBinlogAge)
	case early:
		c.Warnf(finding.BinlogRetention, why,
			"if a hosting provider or a scheduled job purges the binlog, configure it to keep 7 days (see docs/get-started/hosted.md). "+
				"After a one-time purge, or if you recently raised the retention, ignore this warning",
			"%s has binlog files for only the last %s, although its retention settings allow more", f.name, f.oldestBinlogAge)
	case kept > 0 && kept < goodRetention:
		c.Warnf(finding.BinlogRetention, why, fix, "%s keeps its binlog for only %s", f.name, kept)
	case limit != "":
		c.Hintf(finding.BinlogRetention,
			"after a period of heavy writes, the binlog covers less time than its retention period", more,
			"%s keeps only %s of binlog", f.name, limit)
	case kept == 0:
		c.Okf(finding.BinlogRetention, "the server keeps its binlog until it is purged manually")
	default:
		c.Okf(finding.BinlogRetention, "the server keeps its binlog for %d days", int(kept/(24*time.Hour)))
	}
}

// hintIfBinlogMayNeverBePurged adds a hint if the server may never purge its binlog.
func (c settingsChecker) hintIfBinlogMayNeverBePurged(f checkedServer) {
	if f.NeedsConnectedReplicasToPurge() {
		c.Hintf(finding.BinlogDiskUsage,
			"if kafkasync is the server's only replica, the disk fills up while the pipeline is paused, stopped or removed",
			f.AdviceToSetVariables("", "slave_connections_needed_for_purge = 0").Text.String(),
			"%s does not purge binlog files while too few replicas are connected: slave_connections_needed_for_purge is %s",
			f.name, f.Variables["slave_connections_needed_for_purge"])
	}
}

// checkRDSRetention checks how long Amazon RDS keeps the binlog.
func (c settingsChecker) checkRDSRetention(f checkedServer) {
	const (
		why = "changes that are not read before the binlog is deleted are lost, and a gap is recorded"
		fix = "CALL mysql.rds_set_configuration('binlog retention hours', 168);"
	)

	hours, err := strconv.Atoi(f.RDS.Hours)
	switch {
	case f.RDS.Hidden:
		c.Hintf(finding.RDSRetention, why, "GRANT SELECT ON mysql.rds_configuration TO "+f.User+
			"; -- or check the retention yourself: CALL mysql.rds_show_configuration;",
			"the user lacks the privilege to check how long RDS keeps the binlog of %s", f.Host)
	case f.RDS.Hours == "" && f.DetectProvider() == server.Aurora:
		c.Errorf(finding.RDSRetention, why, fix, "Aurora may delete its binlog at any time, and usually does within a day")
	case f.RDS.Hours == "":
		c.Errorf(finding.RDSRetention, why, fix,
			"RDS deletes binlog files within minutes: 'binlog retention hours' is not set")
	case err != nil:
		c.reportFailure(finding.RDSRetention, fmt.Errorf("reading the binlog retention period of RDS: %w", err))
	case hours < 24:
		c.Warnf(finding.RDSRetention, why, fix, "RDS keeps its binlog for only %d hours", hours)
	default:
		c.Okf(finding.RDSRetention, "RDS keeps its binlog for %d hours", hours)
	}
}

// oldestBinlogAge returns the age of the oldest binlog file if earlier files were purged since the
// server started, and otherwise 0. This age is the only sign of the retention limits that many
// hosting providers apply on their own.
func (c *checker) oldestBinlogAge(ctx context.Context) (time.Duration, error) {
	if err := c.dialer.Identify(ctx, c.conn); err != nil {
		return 0, err
	}

	files, err := c.conn.BinlogFiles(ctx)
	if err != nil || len(files) == 0 || binlog.IsInnoDBFile(files[0].Name) {
		// The age is unknown. It would come from the file's first event, but a file of an
		// InnoDB-based binlog cannot be requested by name.
		return 0, err
	}
	if _, number, err := binlog.SplitFileName(files[0].Name); err != nil || number == 1 {
		return 0, err
	}

	began, err := c.dumps.FileCreatedAt(ctx, c.conn, files[0].Name)
	if err != nil {
		return 0, err
	}

	uptime, err := queryStatusVariable(ctx, c.conn, "Uptime")
	if err != nil {
		return 0, err
	}
	running, err := time.ParseDuration(uptime + "s")
	if err != nil {
		return 0, fmt.Errorf("reading the status variable Uptime: %w", err)
	}

	const starting = time.Minute // ignore files from startup: a restored server starts above file 1
	if age := time.Since(began); age < running-starting {
		return max(age.Round(time.Second), time.Second), nil
	}

	return 0, nil
}
