"""The peer port, and the connections between nodes.

- `peer_transport`: the connections to other nodes.
- `peer_host`: what those connections ask of their node.
- `peer_link`: the connections to one node, and when to dial it.
- `peer_connection`: one connection, with its handshake.
- `group_links`: the connections to the other groups of a sharded cluster.
- `unrelated_peers`: remembers the peers whose data comes from a separately created cluster.
- `operator_requests`: dispatches an operator's requests on the peer port.
"""
