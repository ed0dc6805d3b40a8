package capture

import (
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source/postgres/catalog"
)

// WithoutExtensionTables omits the tables of extensions that the role may not publish, and that
// only a wildcard asks for. An example is PostGIS's spatial_ref_sys in the schema public: on a
// hosted server, none of the customer's roles owns it. p is nil if there is no publication yet.
func (pb *Publisher) WithoutExtensionTables(p *Publication, found []catalog.Table) []catalog.Table {
	return slicesx.WithoutFunc(found, func(t catalog.Table) bool {
		if !t.OfExtension || p != nil && p.IncludesTable(&t) {
			return false
		}

		isReadByStore := len(pb.selector.ColumnsReadByStores(t.Name, t.ColumnNames())) > 0
		return pb.selector.IsCapturedOnlyByWildcard(t.Name) && !isReadByStore
	})
}
