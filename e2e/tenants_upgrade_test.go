package e2e_test

import (
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

func TestUpgrade_TenantsThatDifferNeedNoPass(t *testing.T) {
	tier.Set(t, tier.Soak)
	t.Parallel()
	for _, flavour := range []string{"postgres", "mysql", "mariadb"} {
		t.Run(flavour, func(t *testing.T) {
			db := newCountingTenantDB(t, flavour)
			db.createPriced("t_a")
			db.createPriced("t_b")
			db.drifts()["bigint keys"]("t_b")
			db.analyze("t_b")

			s := newQuietTenantFixture(t, db, newTenantCache(t, db))
			program := s.binary
			restart := func(binary string) {
				s.binary = binary
				s.run("{match: 't_*'}", pricedQuery)
			}

			want := db.pricedDocuments("t_a", "t_b")
			restart(release(t, lastRelease))
			s.requireDocuments("the initial load", want, "--strict")
			s.checkNoPass("the upgrade", want, func() { restart(program) })

			db.exec("t_b", "UPDATE $.categories SET name = 'changed' WHERE id = 1")
			s.requireDocuments("a change after the upgrade", db.pricedDocuments("t_a", "t_b"), "--strict")
		})
	}
}
