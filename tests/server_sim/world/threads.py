"""Makes `threading` and `queue` work on fibers, so that the real WAL writer and thread pools run."""

import _threading_local
import concurrent.futures.thread  # its module-level locks must be real
import queue
import threading
from itertools import count

import greenlet

from tests.server_sim.world.scheduler import Fiber, Waiters, current_process


class Lock:
    """`threading.Lock`. The standard library builds RLock, Condition, Event and the queues on it."""

    def __init__(self):
        self._is_held, self._waiters = False, Waiters()

    def acquire(self, blocking=True, timeout=-1):
        if self._is_held:
            timeout_s = None if timeout < 0 else timeout
            if not (blocking and self._waiters.wait_for(lambda: not self._is_held, timeout_s)):
                return False
        self._is_held = True
        return True

    def release(self, *error):
        self._is_held = False
        self._waiters.wake()

    def locked(self):
        return self._is_held

    def _at_fork_reinit(self):
        self.__init__()

    __enter__, __exit__ = acquire, release


def _start(thread):
    def work():
        thread.run()
        thread.ended.set()

    thread.ended = threading.Event()
    Fiber(current_process(), work, thread)


def _current_thread():
    return getattr(greenlet.getcurrent(), "thread", None) or threading.main_thread()


def hash_in_order(kind):
    """Keep addresses from deciding the order of a set of `kind`, such as the threads that a pool joins."""
    numbers = count()

    def number(instance):
        if "_number_in_simulation" not in vars(instance):
            instance._number_in_simulation = next(numbers)
        return instance._number_in_simulation

    kind.__hash__ = number


def install():
    main_id = threading.get_ident()  # under any other id, the main thread would wait for itself at exit
    threading.get_ident = lambda: id(fiber) if isinstance(fiber := greenlet.getcurrent(), Fiber) else main_id
    threading.Lock = threading._allocate_lock = Lock
    threading.RLock = threading._PyRLock
    threading.current_thread = _current_thread
    threading.local, _threading_local.current_thread = _threading_local.local, greenlet.getcurrent
    threading.Thread.start = _start
    threading.Thread.is_alive = lambda thread: hasattr(thread, "ended") and not thread.ended.is_set()
    threading.Thread.join = lambda thread, timeout=None: thread.ended.wait(timeout)
    queue.SimpleQueue = queue._PySimpleQueue
    hash_in_order(threading.Thread)
    hash_in_order(concurrent.futures.Future)
