package stores

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/sim"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

func TestStoreWithoutQuery_LeavesOutLaterPasswordColumn(t *testing.T) {
	text := source.Value{Kind: source.Text, Bytes: []byte("hash")}
	number := source.Value{Kind: source.Int, Bytes: []byte("7")}

	for _, kind := range []sim.TargetKind{sim.Index, sim.Cache, sim.Receiver} {
		t.Run(kind.Name, func(t *testing.T) {
			sim.RunStore(t, sim.StoreSetup{Kind: kind, NoQuery: true, OneNode: true}, func(s *sim.StoreCluster) {
				requireNoHash := func(name string) {
					s.DB.Commit(sim.Steps(sourcetest.Update, 1, 1, name))
					s.WaitUntil(time.Minute, "the change", func() bool { return strings.Contains(s.Target.Visible(true)["1"], name) })

					want := fmt.Sprintf(`{"id":1,"name":%q,"tokens":7}`, name)
					if got := s.Target.Visible(true)["1"]; got != want {
						s.T.Fatalf("got %s, want %s", got, want)
					}
				}

				s.DB.AddColumn(source.Field{Name: "encrypted_password", Type: source.TypeText, Value: text})
				s.DB.AddColumn(source.Field{Name: "tokens", Type: source.TypeInt, Value: number})
				requireNoHash("after the migration")
				s.Await(time.Minute, "a status that names the column", func(status api.Status) bool {
					return strings.Contains(fmt.Sprint(status.Stores), "left out new columns that look like credentials: encrypted_password")
				})

				s.Deploy(sim.WholeRows)
				former := s.LiveGeneration()
				s.MustCommand("stores/search/rebuild", api.ManageStore{})
				s.AwaitStore(2*time.Minute, "a complete reindex", func(one api.Store) bool {
					return one.Generation != former && one.State == api.StoreFollowing
				})
				requireNoHash("after a restart and a reindex")
			})
		})
	}
}
