"""Overload control: what a node does when clients ask for more than it can do. Start at `control.OverloadControl`.

::

    control.py          the interface: backpressure and the memory budget, and the owner of write admission
    limits.py           how requests are measured, and the fixed limits
    read_throttle.py    limits the socket input of one loop iteration
    input_budget.py     makes long requests wait in their sockets while memory is short
    large_writes.py     admission control for long values and long pipelines
    admission_queue.py  one admission queue, with CoDel-style load shedding
    write_order.py      the order in which queued writes are admitted
    fair_queue.py       that order within one class of writes
    departures.py       clients that hang up: which writes are dropped, and when the newest go first
    waiting_queue.py    the queue for memory, of half-read requests and of half-queued transactions
    reply_window.py     backpressure for pops and other writes that return stored values
    reply_budget.py     one budget for the long replies that clients have yet to read
    loop_budget.py      limits the slow local commands of one loop iteration
    quotas.py           the per-client share of memory that may be held indefinitely

docs/internals/request-path.md#overload has an overview. These limits follow from `RouterSettings`:

- A connection is not read while it has 10,000 requests or 1 MiB in flight, or half of what the other connections leave
  of 200,000 requests. It may always have one. With 256 KiB of unread replies, its input is buffered but not executed.
- Requests in flight may take half of what idle clients leave of `max_bytes_in_flight`. Beyond that, a socket with more
  than 8 KiB in flight is not read. Buffered input has a second budget of `max_bytes_in_flight`.
- Writes that cost more than 8 KiB are admitted 2 MiB at a time. Sheddable and other writes get equal shares. A write
  with `RAFTKV.ACK leader` releases its share once it is answered, so more such writes can be ahead of the others.
- Shedding begins with 16 queued connections, and its target delay is 20% of `request_timeout_ms`. At about twice the
  capacity, the sheddable queue is at its minimum: the largest of 16 clients' writes, 2 MiB, and 2.5% of the timeout's
  work. Small writes are never shed, because a bulk load looks like an overload.
- A command is huge from 512 KiB. A connection's reply window grows to at most 32 MiB.
- Unread replies have the budget `max_output_bytes`. Only a reply of more than 64 KiB is dropped for it. One long read
  fails if it needs more than a tenth of the node's memory (`kv.state.background_keyspace`).
- Each connection can exceed the budgets by one socket read, which is 256 KiB.

Unread input hides a hang-up, so in a burst of long pipelines all clients can still time out. The node serves such
pipelines in parts anyway, because each reply restarts the timeout of a client such as redis-py.
"""
