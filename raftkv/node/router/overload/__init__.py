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

See docs/internals/overload-control.md for an overview.
"""
