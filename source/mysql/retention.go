package mysql

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/go-mysql-org/go-mysql/client"
	"github.com/go-mysql-org/go-mysql/replication"
)

// A server keeps its log for no reader: it deletes what is too old, or too much. This file finds out when.

const (
	minRetention  = time.Hour
	goodRetention = 7 * 24 * time.Hour
)

// checkRetention checks how long the server keeps its log.
func (c *checkup) checkRetention(f facts) {
	c.checkPurging(f)
	if f.managed.is {
		c.checkManaged(f)
		return
	}
	kept, err := f.retention()
	if err != nil {
		c.failed("M13", fmt.Errorf("reading the binlog retention period of %s: %w", f.name(), err))
		return
	}
	const why = "if kafkasync is down for longer than the binlog is kept, the unread changes are lost and recorded as a gap"
	settings := []string{"binlog_expire_logs_seconds = 604800"}
	if days := f.variables["expire_logs_days"]; !c.mariaDB() && days != "" && days != "0" { // only one of the two can be set
		settings = []string{"expire_logs_days = 0", settings[0]}
	}
	fix := f.set("this keeps 7 days of binlog; make sure that the disk has room for it", settings...)
	limit := f.sizeLimit()
	more := f.set("0 means no limit; if you need a limit, choose a size that holds 7 days of binlog", "binlog_space_limit = 0")
	early := f.purgedAt > 0 && f.purgedAt < min(cmp.Or(kept, goodRetention), goodRetention)
	switch {
	case f.purgesAtOnce():
		c.Errorf("M13", why, fix, "Azure deletes the binlog of %s as soon as no client is reading it: binlog_expire_logs_seconds is 0", f.name())
	case kept > 0 && kept < minRetention:
		c.Errorf("M13", why, fix, "%s keeps its binlog for only %s", f.name(), kept)
	case early && limit != "":
		c.Warnf("M13", why, more, "%s keeps only %s of binlog, which covers the last %s", f.name(), limit, f.purgedAt)
	case early:
		c.Warnf("M13", why, "if a hosting provider or a scheduled job purges the binlog, configure it to keep 7 days (see docs/hosted.md). "+
			"After a one-time purge, or if you recently raised the retention, ignore this warning",
			"%s has binlog files for only the last %s, although its retention settings allow more", f.name(), f.purgedAt)
	case kept > 0 && kept < goodRetention:
		c.Warnf("M13", why, fix, "%s keeps its binlog for only %s", f.name(), kept)
	case limit != "":
		c.Hintf("M13", "after a period of heavy writes, the binlog covers less time than its retention period", more, "%s keeps only %s of binlog", f.name(), limit)
	case kept == 0:
		c.Okf("M13", "the server keeps its binlog until it is purged manually")
	default:
		c.Okf("M13", "the server keeps its binlog for %d days", int(kept/(24*time.Hour)))
	}
}

// checkPurging gives a hint if the server may not delete its log at all.
func (c *checkup) checkPurging(f facts) {
	if f.purgesOnlyWithReaders() {
		c.Hintf("M36", "if kafkasync is the server's only replica, the disk fills up while the pipeline is paused, stopped or removed",
			f.set("", "slave_connections_needed_for_purge = 0"),
			"%s does not purge binlog files while too few replicas are connected: slave_connections_needed_for_purge is %s",
			f.name(), f.variables["slave_connections_needed_for_purge"])
	}
}

// checkManaged checks how long Amazon's RDS keeps the log.
func (c *checkup) checkManaged(f facts) {
	const (
		why = "changes that are not read before the binlog is deleted are lost, and a gap is recorded"
		fix = "CALL mysql.rds_set_configuration('binlog retention hours', 168);"
	)
	hours, err := strconv.Atoi(f.managed.hours)
	switch {
	case f.managed.hidden:
		c.Hintf("M14", why, "GRANT SELECT ON mysql.rds_configuration TO "+f.user+
			"; -- or check the retention yourself: CALL mysql.rds_show_configuration;",
			"the user lacks the privilege to check how long RDS keeps the binlog of %s", f.host)
	case f.managed.hours == "" && f.provider() == aurora:
		c.Errorf("M14", why, fix, "Aurora may delete its binlog at any time, and usually does within a day")
	case f.managed.hours == "":
		c.Errorf("M14", why, fix, "RDS deletes binlog files within minutes: 'binlog retention hours' is not set")
	case err != nil:
		c.failed("M14", fmt.Errorf("reading the binlog retention period of RDS: %w", err))
	case hours < 24:
		c.Warnf("M14", why, fix, "RDS keeps its binlog for only %d hours", hours)
	default:
		c.Okf("M14", "RDS keeps its binlog for %d hours", hours)
	}
}

// managed is how Amazon's RDS keeps the log. It has a setting of its own for that, and deletes its log earlier than the
// server's variables say.
type managed struct {
	is     bool
	hidden bool   // our user may not read the setting
	hours  string // "": RDS deletes a file of the log as soon as it has saved it
}

// askManaged asks RDS how long it keeps its log. Any other server answers that it has no such table, or that our user may
// not read it.
func askManaged(ctx context.Context, conn *client.Conn, folder string) managed {
	rows, err := askTexts(ctx, conn, "reading the binlog retention period of RDS",
		"SELECT value FROM mysql.rds_configuration WHERE name = 'binlog retention hours'")
	switch {
	case err == nil && len(rows) == 1:
		return managed{is: true, hours: rows[0][0]}
	case denied(err) && strings.Contains(folder, rdsFolder):
		return managed{is: true, hidden: true}
	}
	return managed{}
}

// retention returns how long the server keeps its log; 0 means for ever. It must not be called if that is hidden.
func (f facts) retention() (time.Duration, error) {
	switch {
	case f.managed.is:
		const saved = 5 * time.Minute // how often RDS saves the log
		hours, err := strconv.Atoi(cmp.Or(f.managed.hours, "0"))
		return max(saved, time.Duration(hours)*time.Hour), err
	case f.purgesAtOnce():
		return time.Second, nil
	case f.is("binlog_expire_logs_auto_purge", "OFF"):
		return 0, nil
	}
	// MySQL 8.0 has two settings, and follows the one that is not 0.
	for _, setting := range []struct {
		name string
		unit time.Duration
	}{{"binlog_expire_logs_seconds", time.Second}, {"expire_logs_days", 24 * time.Hour}} {
		value := f.variables[setting.name]
		if value == "" {
			continue
		}
		n, err := strconv.ParseFloat(value, 64) // MariaDB takes parts of a day
		if n != 0 || err != nil {
			return time.Duration(n * float64(setting.unit)), err
		}
	}
	return 0, nil
}

// purgesAtOnce reports whether a file of the log is deleted as soon as no connection reads it. Only on Azure, a retention of 0 means that.
func (f facts) purgesAtOnce() bool {
	return f.provider() == azure && f.is("binlog_expire_logs_seconds", "0")
}

// purgesOnlyWithReaders reports whether a MariaDB, from 11.4 on, keeps all of its log while it lacks replicas.
func (f facts) purgesOnlyWithReaders() bool {
	return cmp.Or(f.variables["slave_connections_needed_for_purge"], "0") != "0"
}

// sizeLimit returns how much log a Percona Server, or a MariaDB from 11.4 on, keeps at most; "" if there is no limit. MariaDB also calls
// the variable max_binlog_total_size.
func (f facts) sizeLimit() string {
	bytes, err := strconv.ParseUint(f.variables["binlog_space_limit"], 10, 64)
	if err != nil || bytes == 0 {
		return ""
	}
	return fmt.Sprintf("%d MiB", (bytes-1)>>20+1)
}

// atRisk returns which changes are lost if the log is not read; "" if none are.
func (f facts) atRisk(retention time.Duration) string {
	var which []string
	if retention > 0 {
		which = append(which, "older than "+inDays(retention))
	}
	if limit := f.sizeLimit(); limit != "" {
		which = append(which, "more than "+limit+" behind the end of the binlog")
	}
	if which == nil {
		return ""
	}
	risk := "unread changes that are " + strings.Join(which, " or ") + ", because the server purges them from its binlog"
	if f.purgesOnlyWithReaders() {
		risk += ". The server's disk may also fill up, because the server does not purge binlog files while too few replicas are " +
			"connected (slave_connections_needed_for_purge)"
	}
	return risk
}

// inDays formats a retention: 3 days, but 36h0m0s.
func inDays(d time.Duration) string {
	const day = 24 * time.Hour
	if d < 2*day || d%day != 0 {
		return d.String()
	}
	return fmt.Sprintf("%d days", d/day)
}

// purgedAt returns the age of the oldest file of the log if the files before it were purged while the server ran; else 0. Many providers purge
// the log by a setting of their own, which only this shows.
func (s *Source) purgedAt(ctx context.Context, conn *client.Conn, host string) (time.Duration, error) {
	from, err := s.identify(ctx, conn, host)
	if err != nil {
		return 0, err
	}
	files, err := (&session{conn: conn, server: from}).logFiles(ctx)
	if err != nil || len(files) == 0 || inEngine(files[0].name) { // such a file cannot be asked for
		return 0, err
	}
	if _, number, err := splitFile(files[0].name); err != nil || number == 1 {
		return 0, err
	}
	began, err := s.begunAt(ctx, from, files[0].name)
	if err != nil {
		return 0, err
	}
	uptime, err := counter(ctx, conn, "Uptime")
	if err != nil {
		return 0, err
	}
	running, err := time.ParseDuration(uptime + "s")
	if err != nil {
		return 0, fmt.Errorf("reading the status variable Uptime: %w", err)
	}
	const starting = time.Minute // a server that was made from a copy begins with a later file, too
	if age := time.Since(began); age < running-starting {
		return max(age.Round(time.Second), time.Second), nil
	}
	return 0, nil
}

// begunAt returns when the server began a file of its log, which the first event in it says.
func (s *Source) begunAt(ctx context.Context, from server, file string) (time.Time, error) {
	d, err := s.startDump(ctx, from, place{kind: kindFile, file: offset{file: file, at: firstOffset}})
	if err != nil {
		return time.Time{}, err
	}
	defer d.close()
	for {
		e, ok, err := d.queue.Pop()
		switch {
		case err != nil:
			return time.Time{}, s.dumpFault(d, from, err)
		case ok && e.Header.EventType == replication.FORMAT_DESCRIPTION_EVENT:
			return seconds(&e), nil
		case ok:
			continue
		}
		select {
		case <-d.queue.Filled:
		case <-ctx.Done():
			return time.Time{}, context.Cause(ctx)
		}
	}
}
