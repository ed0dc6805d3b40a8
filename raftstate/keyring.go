package raftstate

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/internal/lib/handshake"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/raftstate/internal/codec"
)

// keyring holds the keys with which this node calls and accepts other nodes: that of its token, and
// those of its earlier tokens while a member may still depend on them. That makes changing the
// token a rolling restart.
type keyring struct {
	mu      sync.Mutex
	keys    []handshake.Key // the current key, and then the earlier ones, newest first
	lacking []string        // the members that keep the earlier keys in use
}

// storedKeys is the keyring in the data directory.
type storedKeys struct {
	// shielded is set if something other than the token kept strangers away. The token may then
	// have been short, or missing.
	shielded bool
	keys     []handshake.Key
}

func (s storedKeys) encode() []byte {
	return codec.PutList(codec.PutBool(nil, s.shielded), s.keys, func(b []byte, key handshake.Key) []byte {
		return codec.PutString(b, string(key[:]))
	})
}

func decodeStoredKeys(data []byte) (storedKeys, error) {
	r := &codec.Reader{Rest: data}
	s := storedKeys{shielded: r.Bool()}
	s.keys = codec.List(r, func() (key handshake.Key) {
		if copy(key[:], r.Text()) != len(key) {
			r.Failed = true
		}
		return key
	})
	return s, r.CheckFullyDecoded()
}

// open puts the key of the configured token before those that the data directory holds.
func (k *keyring) open(cfg Config, s *storage) error {
	current := handshake.KeyOf(cfg.Token)
	earlier, err := loadKeys(cfg, s)
	if err != nil {
		return err
	}

	keys := slices.Insert(slices.DeleteFunc(earlier, func(key handshake.Key) bool { return key == current }), 0, current)
	if len(keys) > handshake.MaxKeys {
		// The oldest key stays, because it is the last one that all members had.
		keys = slices.Delete(keys, handshake.MaxKeys-1, len(keys)-1)
	}
	return k.save(cfg, s, keys)
}

// loadKeys returns the stored keys that this node may still use.
func loadKeys(cfg Config, s *storage) ([]handshake.Key, error) {
	empty, err := s.isEmpty()
	if err != nil || empty { // no cluster has accepted the keys of an empty directory
		return nil, err
	}

	data, err := s.getString(keyKeyring)
	if err != nil {
		return nil, fmt.Errorf("reading the token's key from the data directory: %w", err)
	}
	if data == "" {
		return nil, nil
	}

	stored, err := decodeStoredKeys([]byte(data))
	if err != nil {
		return nil, s.damagedDataDirFault(fmt.Errorf("reading the token's key: %w", err))
	}
	if stored.shielded && !cfg.isShielded() {
		return nil, nil
	}
	return stored.keys, nil
}

func (k *keyring) save(cfg Config, s *storage, keys []handshake.Key) error {
	if err := s.log.Set([]byte(keyKeyring), storedKeys{cfg.isShielded(), keys}.encode()); err != nil {
		return fmt.Errorf("writing the token's key to the data directory: %w", err)
	}

	k.mu.Lock()
	defer k.mu.Unlock()
	k.keys = keys
	k.lacking = nil
	return nil
}

func (k *keyring) all() []handshake.Key {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.keys
}

// unfinishedChangeFault returns nil unless members keep this node's earlier keys in use.
func (k *keyring) unfinishedChangeFault() *kafkasync.Fault {
	k.mu.Lock()
	defer k.mu.Unlock()
	if len(k.lacking) == 0 {
		return nil
	}

	lacking := human.FormatNodeIDs(k.lacking)
	return &kafkasync.Fault{
		Kind: faultkind.NodeHasTwoTokens,
		What: "it has a new http.token, but still accepts the previous one from other nodes, for the sake of " + lacking,
		Fix:  "restart " + lacking + " with the new token; if the change was not intended, restore the previous token on this node",
	}
}

// retireEarlierKeys forgets the earlier keys once every member has this node's token. It returns
// then, or when ctx ends.
//
// That a member can prove the key is not enough. After a change is taken back, each of two nodes
// can have the other's token as its earlier one, and they would forget both common keys.
func (n *Node) retireEarlierKeys(ctx context.Context, r *raft.Raft, s *storage) error {
	ring := &n.gate.keyring
	for len(ring.all()) > 1 && wait.For(ctx, n.cfg.ElectionTimeout) {
		lacking := n.membersWithoutToken(ctx, r)
		if len(lacking) == 0 {
			n.cfg.Logger.InfoContext(ctx, "all nodes have the new token; the previous one is no longer accepted")
			return ring.save(n.cfg, s, ring.all()[:1])
		}

		ring.mu.Lock()
		ring.lacking = lacking
		ring.mu.Unlock()
	}
	return nil
}

// membersWithoutToken returns the IDs of the members that do not show that their token is ours.
func (n *Node) membersWithoutToken(ctx context.Context, r *raft.Raft) (ids []string) {
	var others []Peer
	for _, m := range n.addressOverrides.membersWithCurrentAddresses(r) {
		if p := peerOf(m); p.ID != n.cfg.ID && !isAwaitingJoin(m) {
			others = append(others, p)
		}
	}

	found := n.caller.pollNodes(ctx, others)
	for _, p := range others {
		if !slices.ContainsFunc(found.replies, func(r reply) bool { return r.asked == p && r.sameToken }) {
			ids = append(ids, p.ID)
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}
