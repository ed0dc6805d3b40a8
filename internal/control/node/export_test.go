package node

// EncodedState is that of the node's Raft state.
func (n *Node) EncodedState() []byte { return n.raft.EncodedState() }
