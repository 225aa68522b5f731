"""What a node needs from its process: an event loop, threads, a clock and file descriptors.

- `runtime`: timers, worker threads and failure handling.
- `event_loop`: creates the event loop.
- `thread_pool`: worker threads that keep working while the interpreter exits.
- `rlimit`: divides the file descriptor limit between clients and storage.
- `descriptor_wait`: lets disk operations wait for a free file descriptor.
- `monotonic`: the monotonic clock.
- `starvation`: notices that an embedding program keeps the GIL from its node.
"""
