package node

import (
	"cmp"
	"path/filepath"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/raftstate"
)

// raftConfigOf returns the settings of package raftstate for this node.
func raftConfigOf(cfg *config.Config) raftstate.Config {
	settings := raftstate.Config{
		ID:              cfg.NodeID,
		Dir:             filepath.Join(cfg.DataDir, cfg.NodeID),
		Address:         cfg.RaftAddress,
		Listen:          cfg.RaftListen,
		Token:           cfg.HTTP.Token,
		ElectionTimeout: cfg.Cluster.ElectionTimeout,
	}

	for _, n := range cfg.Cluster.Nodes {
		if n.Raft != "" {
			settings.Peers = append(settings.Peers, raftstate.Peer{ID: n.ID, Address: n.Raft})
		}
	}
	if tls := cfg.Cluster.TLS; tls.Cert != "" {
		settings.TLS = &raftstate.TLS{Cert: tls.Cert, Key: tls.Key, CA: tls.CA}
	}
	return settings
}

// httpAddresses returns the HTTP address of each configured node, by ID.
func httpAddresses(cfg *config.Config) map[string]string {
	found := map[string]string{}
	for _, n := range cfg.Cluster.Nodes {
		found[n.ID] = n.HTTP
	}
	return found
}

// ownHTTPAddress returns the HTTP address of this node.
func ownHTTPAddress(cfg *config.Config) string {
	return cmp.Or(httpAddresses(cfg)[cfg.NodeID], cfg.HTTP.Listen)
}
