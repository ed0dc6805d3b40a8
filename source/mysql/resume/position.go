package resume

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/gtid"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/mysql/binlog"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// Verify checks that the server's binlog can be read from a position: it has the same
// history, it has reached the position, and nothing after the position was purged.
func Verify(ctx context.Context, c *server.Session, at binlog.Position) error {
	switch {
	case at.Kind == binlog.KindMariaDB && c.MariaDB:
		return verifyResumeMariaDB(ctx, c, at)

	case at.Kind == binlog.KindMySQL && !c.MariaDB:
		if !c.Server.GTID {
			return new(kafkasync.Fault{
				Class: kafkasync.Stop, What: fmt.Sprintf("the stored position contains GTIDs, but gtid_mode is not ON on the server at %s", c.Server.Host),
				Risk: "transactions without a GTID, because a GTID position cannot track them", SQL: server.FixGTIDs,
			}).WithFix(step.SQL(server.FixGTIDs) + " or run " + step.Command(server.FixNewSlot))
		}
		return verifyResumeMySQL(ctx, c, at)

	case at.Kind == binlog.KindFile && !c.MariaDB:
		return verifyResumeAtFilePosition(ctx, c, at.File)
	}

	return faults.DatabaseKindChangedFault(c.Server.Flavour, string(at.Encode()))
}

func verifyResumeMySQL(ctx context.Context, c *server.Session, from binlog.Position) error {
	at := from.Set

	state, err := server.QueryRow[struct{ Executed, Purged string }](ctx, c, "reading the binlog's GTID state",
		"SELECT @@global.gtid_executed, @@global.gtid_purged")
	if err != nil {
		return err
	}

	executed, executedErr := gtid.ParseSet(state.Executed)
	purged, purgedErr := gtid.ParseSet(state.Purged)
	if err := cmp.Or(executedErr, purgedErr); err != nil {
		return fmt.Errorf("reading the binlog's GTID state: %w", err)
	}

	switch lacks := at.Minus(executed); {
	case lacks.Empty():
	case lacks.HasTransactionFrom(c.Server.UUID), from.WasReadFrom(c.Server.UUID) && !at.Overlaps(executed):
		// Either the binlog was reset, or the server lost transactions that originated on it. No
		// other server will resend those, and this server will reuse their GTIDs.
		return newBinlogLostError(server.LostTransactionsFault(errors.New("missing GTIDs: " + lacks.String())))
	case !at.Overlaps(executed):
		return server.MismatchFault(c.Server.Host, "the server has none of the transactions that the pipeline has read")
	default:
		from.Set = at.Minus(lacks)
		return &BehindError{server.LostTransactionsFault(errors.New("missing GTIDs: " + lacks.String())), c.Server.Host, uint64(lacks.Count()), from, true}
	}

	gone := purged.Minus(at)
	if gone.Empty() {
		return nil
	}
	if never, err := werePurgedGTIDsNeverLogged(ctx, c, from, gone); err != nil || never {
		return err
	}

	return source.WrapInLostError(server.BinlogPurgedFault(errors.New("missing GTIDs: " + gone.String())))
}

// verifyResumeMariaDB checks that MariaDB's binlog has reached every GTID of a position. It cannot
// detect a purged binlog, which MariaDB reports only when the binlog is requested.
func verifyResumeMariaDB(ctx context.Context, c *server.Session, from binlog.Position) error {
	r, err := c.QueryRole(ctx)
	if err != nil {
		return err
	}

	if err := requireSameNumbering(ctx, c, r, from); err != nil {
		return err
	}
	if from, err = adaptToMember(ctx, c, r.Galera, from); err != nil {
		return err
	}

	at := from.Maria
	state, err := c.QueryMariaState(ctx)
	if err != nil {
		return err
	}

	lacks := state.Missing(at)
	if len(lacks) == 0 {
		return nil
	}

	own, err := ownServerID(ctx, c)
	if err != nil {
		return err
	}

	replicated := state.Replicated
	if r.Galera.On { // Galera does not advance gtid_slave_pos
		end, err := c.CurrentPosition(ctx)
		replicated = end.Maria
		if err != nil {
			return err
		}
	}

	var texts []string
	foreign := true
	missing := uint64(0)
	for _, id := range lacks {
		texts = append(texts, id.String())
		foreign = foreign && !state.History.HasServerAndDomain(id)
		missing += replicated.TransactionsBehind(id) // local writes do not count as catching up
	}

	var fault error = server.LostTransactionsFault(errors.New("missing GTIDs: " + strings.Join(texts, ",")))
	switch {
	case from.WasReadFrom(c.Server.UUID) && !slices.ContainsFunc(lacks, func(id gtid.MariaID) bool { return state.History.HasDomain(id.Domain) }):
		return &binlogLostError{source.WrapInLostError(fault), true} // domains deleted, or binlog reset
	case slices.ContainsFunc(lacks, func(id gtid.MariaID) bool { return id.Server == own }):
		return newBinlogLostError(fault) // as in verifyResumeMySQL
	case foreign && len(lacks) == at.DomainCount():
		// The server has none of the position's GTIDs, so it is probably unrelated. It may also be
		// a replica that has not yet applied its new primary's first transaction.
		fault = server.MismatchFault(c.Server.Host,
			"its binlog has no transactions from the servers that generated the GTIDs "+strings.Join(texts, ","))
	}

	if missing == 0 && r.DisabledLogVariable != "" {
		return transactionsNotInBinlogFault(c.Server.Host, r.DisabledLogVariable)
	}

	behind := &BehindError{error: fault, Host: c.Server.Host, missing: missing, hasReplicated: !replicated.Empty()}
	// A Galera member's position includes its own writes, so it does not show the fork.
	from.Maria = at.Clone()
	if !r.Galera.On && !slices.ContainsFunc(lacks, func(id gtid.MariaID) bool { return !from.Maria.RewindDomainTo(replicated, id) }) {
		behind.fork = from
	}

	return behind
}

// transactionsNotInBinlogFault returns the fault for a server that applied unread transactions
// without logging them.
func transactionsNotInBinlogFault(host, setting string) *kafkasync.Fault {
	return server.StopFault(
		fmt.Sprintf("the server at %s applied transactions without writing them to its binlog, "+
			"so the pipeline cannot read them: %s is OFF", host, setting),
		"the changes made by the transactions that are missing from the binlog",
		step.Prose("point the source URL at a server that has these transactions in its binlog; or "+server.AdviceToEditOptionFile(setting+"=ON")+
			", and then run ")+step.Command(server.FixNewSlot),
	)
}

// ownServerID returns the server_id that this MariaDB server puts in the GTIDs of its own
// transactions. It returns 0 in a Galera cluster, where other servers use the same id.
func ownServerID(ctx context.Context, c *server.Session) (uint32, error) {
	own, err := server.QueryRow[struct {
		ID     int64
		Galera bool
	}](ctx, c, "reading the server's server_id",
		"SELECT @@global.server_id, (SELECT VARIABLE_VALUE FROM information_schema.GLOBAL_VARIABLES WHERE VARIABLE_NAME = 'WSREP_ON')")
	if own.Galera {
		return 0, nil
	}
	return uint32(own.ID), err
}

func verifyResumeAtFilePosition(ctx context.Context, c *server.Session, at binlog.FilePosition) error {
	if at.Server != c.Server.UUID {
		return server.MismatchFault(c.Server.Host,
			fmt.Sprintf("its server_uuid is %s, but the stored binlog file and offset are valid only on %s", c.Server.UUID, at.Server))
	}

	files, err := c.BinlogFiles(ctx)
	if err != nil {
		return err
	}

	if how := at.DescribeTruncation(files); how != "" {
		return newBinlogLostError(server.LostTransactionsFault(errors.New(how)))
	}

	if slices.ContainsFunc(files, func(f binlog.File) bool { return f.Name == at.File }) {
		return nil
	}
	return source.WrapInLostError(server.BinlogPurgedFault(errors.New("missing file: " + at.File)))
}

// positionHasLocalGTIDs reports whether a position contains transactions that originated on this
// server. It applies only to GTID positions; verifyResumeAtFilePosition checks file positions.
func positionHasLocalGTIDs(ctx context.Context, c *server.Session, at binlog.Position) (bool, error) {
	if at.Kind != binlog.KindMariaDB {
		return at.Set.HasTransactionFrom(c.Server.UUID), nil
	}
	own, err := ownServerID(ctx, c)
	return at.Maria.WithoutServer(own).DomainCount() < at.Maria.DomainCount(), err
}

// werePurgedGTIDsNeverLogged reports whether transactions in MySQL's gtid_purged were never written
// to the binlog, rather than deleted from it. That is the case if they came from another server and
// this server does not log replicated changes. It returns false if the position was read from a
// different server, because the pipeline may then still need these transactions.
func werePurgedGTIDsNeverLogged(ctx context.Context, c *server.Session, at binlog.Position, purged gtid.Set) (bool, error) {
	if !at.WasReadFrom(c.Server.UUID) || purged.HasTransactionFrom(c.Server.UUID) {
		return false, nil
	}
	r, err := c.QueryRole(ctx)
	return r.DisabledLogVariable != "", err
}

// PositionWithUnloggedGTIDs returns the position to send in the binlog dump request. It extends the
// given position by the GTIDs of transactions that MySQL applied without logging them. The server
// would refuse a request without these GTIDs. The stream adds them to the checkpoint later.
func PositionWithUnloggedGTIDs(ctx context.Context, c *server.Session, r server.Role, at binlog.Position) (binlog.Position, error) {
	if r.DisabledLogVariable == "" || at.Kind != binlog.KindMySQL {
		return at, nil
	}

	purged, err := c.QueryPurgedGTIDs(ctx)
	if err != nil || purged.Minus(at.Set).HasTransactionFrom(c.Server.UUID) {
		// Leave the position unchanged: purged transactions that originated on this server were
		// logged, and must not be skipped.
		return at, err
	}

	at.Set = at.Set.Union(purged)
	return at, nil
}
