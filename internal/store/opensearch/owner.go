package opensearch

import (
	"context"
	"encoding/json"
	"regexp"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/internal/store/target"
)

// ownerKey is the key in an index's _meta that says which installation and store own the index.
const ownerKey = "kafkasync_owner"

// indexTimestampPattern matches the timestamp that follows the alias in an index name, as in
// products-20261121-103000. The wildcard products-* alone would also match the indexes of another
// alias, such as products-archive.
var indexTimestampPattern = regexp.MustCompile(`^\d{8}-\d{6}$`)

func (i *indexInfo) owner() (owner target.Owner) {
	_ = json.Unmarshal(i.Mappings.Meta[ownerKey], &owner) // absent means unknown
	return owner
}

// ListOwners implements target.OwnerRegistry. It lists the indexes that any kafkasync
// installation has created for this alias, each with its owner.
func (ix *Index) ListOwners(ctx context.Context) ([]target.Ownership, error) {
	live, err := ix.indexesBehindAlias(ctx)
	if err != nil {
		return nil, err
	}
	named, err := ix.describeIndexes(ctx, ix.indexName("*"))
	if err != nil {
		return nil, err
	}

	var claims []target.Ownership
	for i, index := range slices.Concat(live, named) {
		c := target.Ownership{
			Generation: strings.TrimPrefix(index.name, ix.indexName("")),
			Owner:      index.owner(),
			Live:       i < len(live),
		}
		listed := slices.ContainsFunc(claims, func(other target.Ownership) bool { return other.Generation == c.Generation })
		if index.isCreatedByKafkasync() && !listed && (c.Live || indexTimestampPattern.MatchString(c.Generation)) {
			claims = append(claims, c)
		}
	}
	return claims, nil
}

// SetOwnerIfUnset implements target.OwnerRegistry.
func (ix *Index) SetOwnerIfUnset(ctx context.Context, generation string, owner target.Owner) error {
	ix.metaMu.Lock()
	defer ix.metaMu.Unlock()
	index, err := ix.fetchIndexInfo(ctx, generation)
	if err != nil || index.owner() != (target.Owner{}) {
		return err
	}
	return ix.putMeta(ctx, index, ownerKey, owner)
}
