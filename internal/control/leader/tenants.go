package leader

import (
	"slices"

	"github.com/kafkasync/kafkasync/internal/store/record"
)

// agreeOnTenants reports whether all processes have the same exceptions to their tenants.
func agreeOnTenants(live record.Reports) bool {
	return !slices.ContainsFunc(live, func(r record.Report) bool { return !r.Definition.Tenants.Equal(live[0].Definition.Tenants) })
}
