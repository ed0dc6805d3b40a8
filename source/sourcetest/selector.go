package sourcetest

import (
	"errors"
	"fmt"
	"time"

	"github.com/kafkasync/kafkasync/source"
)

// Columns is a selector that holds the wanted columns of each captured table. The first column is
// the message key, and nil means the primary key. It has no stores, touches, delays or topics.
//
// The selectors of other tests embed it, and replace the methods that they care about.
type Columns map[string][]string

var _ source.Selector = Columns(nil)

// Captures implements source.Selector.
func (c Columns) Captures(table string) bool {
	_, ok := c[table]
	return ok
}

// WantedColumns implements source.Selector.
func (c Columns) WantedColumns(table string, _, primaryKey []string) ([]string, error) {
	if wanted := c[table]; wanted != nil {
		return wanted, nil
	}
	if len(primaryKey) == 0 {
		return nil, fmt.Errorf("%s has no primary key", table)
	}
	return primaryKey, nil
}

// Key implements source.Selector.
func (c Columns) Key(table string, primaryKey []string) []string {
	if wanted := c[table]; wanted != nil {
		return wanted[:1]
	}
	return primaryKey
}

// IdentifyingColumns implements source.Selector.
func (c Columns) IdentifyingColumns(table string, primaryKey []string) []string {
	return c.Key(table, primaryKey)
}

// IgnoredColumns implements source.Selector.
func (Columns) IgnoredColumns(string, []string) []string { return nil }

// TrackedColumns implements source.Selector.
func (Columns) TrackedColumns(string) []string { return nil }

// HasRules implements source.Selector.
func (Columns) HasRules() bool { return true }

// AnyRuleMatches implements source.Selector.
func (Columns) AnyRuleMatches(string) bool { return false }

// IsCapturedOnlyByWildcard implements source.Selector.
func (Columns) IsCapturedOnlyByWildcard(string) bool { return false }

// MissingNamedTables implements source.Selector.
func (Columns) MissingNamedTables([]string) []string { return nil }

// CapturedTableNames implements source.Selector.
func (Columns) CapturedTableNames() [][2]string { return [][2]string{{}} }

// QuotesBigints implements source.Selector.
func (Columns) QuotesBigints() bool { return false }

// IsUnpublishedTable implements source.Selector.
func (Columns) IsUnpublishedTable(string) bool { return false }

// HasConsumers implements source.Selector.
func (Columns) HasConsumers(string) bool { return true }

// HasDelay implements source.Selector.
func (Columns) HasDelay(string) bool { return false }

// SendsTruncates implements source.Selector.
func (Columns) SendsTruncates(string) bool { return true }

// NoticePolicy implements source.Selector.
func (Columns) NoticePolicy(string) source.NoticePolicy { return source.RepairRoutinely }

// RepublishesUnchangedRows implements source.Selector.
func (Columns) RepublishesUnchangedRows(string) bool { return false }

// PeriodicBackfillInterval implements source.Selector.
func (Columns) PeriodicBackfillInterval(string) time.Duration { return 0 }

// ColumnsReferencingParents implements source.Selector.
func (Columns) ColumnsReferencingParents(string) []string { return nil }

// ColumnsNeedingOldValue implements source.Selector.
func (Columns) ColumnsNeedingOldValue(string) []string { return nil }

// TouchWhereClauses implements source.Selector.
func (Columns) TouchWhereClauses(string) []string { return nil }

// ColumnsReadByStores implements source.Selector.
func (Columns) ColumnsReadByStores(string, []string) []string { return nil }

// IsCapturedOnlyForStores implements source.Selector.
func (Columns) IsCapturedOnlyForStores(string) bool { return false }

// IsNoLongerNeededByStores implements source.Selector.
func (Columns) IsNoLongerNeededByStores(string) bool { return false }

// ClaimTopic implements source.Selector.
func (Columns) ClaimTopic(string) error { return nil }

// ReleaseTopic implements source.Selector.
func (Columns) ReleaseTopic(string) {}

// TablesWithUnusableTopic implements source.Selector.
func (Columns) TablesWithUnusableTopic([]string) map[string]error { return nil }

// AppendKey implements source.Selector.
func (Columns) AppendKey([]byte, []source.Value) ([]byte, error) {
	return nil, errors.ErrUnsupported
}

// ParseKey implements source.Selector.
func (Columns) ParseKey(*source.Batch, string, []source.Kind) ([]source.Value, error) {
	return nil, errors.ErrUnsupported
}

// SelectFamilies implements source.Selector.
func (Columns) SelectFamilies([]source.Family) []source.Family { return nil }

// SetFamilies implements source.Selector.
func (Columns) SetFamilies([]source.Family) {}

// FamilyOf implements source.Selector.
func (Columns) FamilyOf(string) *source.Family { return nil }
