package node

// EncodedState returns a snapshot of the Raft state, as far as this node has applied the log.
func (n *Node) EncodedState() []byte { return n.raft.EncodedState() }
