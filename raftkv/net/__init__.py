"""Host names, addresses and ports, for both nodes and clients.

- `addresses`: `Address`; connects to a host by name, and sets TCP keepalive.
- `resolver`: name lookups that block nothing else.
- `loopback`: chooses the ports of a local cluster.
- `handoff`: carries a request to a node in the same process, without its socket.
- `unix`: Unix sockets with long paths.
"""
