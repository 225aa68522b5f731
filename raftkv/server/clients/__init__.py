"""How programs reach a node: through a port, through a Unix socket, or inside their own process.

- `client_listener`: the client port, and the batching of requests and replies.
- `client_socket`: the Unix socket of an embedded node that has no client port.
- `client_connection`: one RESP connection.
- `output_queue`: what a connection has yet to send, and the memory that this takes.
- `in_process`: a connection from the program that embeds the node.
- `access`: connects the users to the client port and the data directory.
- `local_reads`: direct reads for the threads of an embedding program.
- `paused_scans`: the direct reads that such a program has begun, and may never finish.
"""
