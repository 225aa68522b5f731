"""The fair queue: order for each sender, equal shares for all."""

from collections import deque

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftkv.node.router.overload.fair_queue import FairQueue


@pytest.mark.long
@given(st.lists(st.tuples(st.integers(0, 3), st.integers(1, 1_000)) | st.sampled_from(["pop", "keep"])))
def test_the_items_of_a_sender_leave_in_their_order(steps: list[tuple[int, int] | str]) -> None:
    """This holds for any weights and removals, and the queue knows which senders have items."""
    queue: FairQueue[tuple[int, int]] = FairQueue()
    model: list[deque[int]] = [deque() for _ in range(4)]
    for number, step in enumerate([*steps, *["pop"] * len(steps)]):
        if isinstance(step, tuple):
            queue.push(*step, (step[0], number))
            model[step[0]].append(number)
        elif step == "keep":
            queue.keep(lambda item: item[1] % 3 > 0)
            model = [deque(item for item in items if item % 3) for items in model]
        elif any(model):
            sender, item = queue.pop()
            assert item == model[sender].popleft()
        assert queue.senders.keys() == {sender for sender, items in enumerate(model) if items}


def test_a_light_item_does_not_wait_for_all_heavy_ones() -> None:
    """Also when the first of them have left."""
    queue: FairQueue[str] = FairQueue()
    for sender in range(100):
        queue.push(sender, 1_000, "heavy")
    queue.pop()
    queue.push(100, 10, "light")
    assert "light" in (queue.pop(), queue.pop())


def test_a_heavy_item_waits_for_twice_what_was_before_it() -> None:
    """If it waited until every busy sender had sent as much, it would be refused at every attempt."""
    queue: FairQueue[int] = FairQueue()
    for sender in range(1, 65):
        queue.push(sender, 100, sender)
    queue.push(0, 8_000, 0)
    left = []
    for _ in range(2 * 65):
        left.append(queue.pop())
        queue.push(left[-1], 100, left[-1])
    assert 0 in left


def test_queue_estimates_the_work_ahead_of_an_item() -> None:
    """A heavy item waits for the whole queue; a light one for twice its own sender's weight from each sender."""
    queue: FairQueue[int] = FairQueue()
    for sender in range(12):
        queue.push(sender, 1_000, sender)
    queue.keep(lambda sender: sender < 11)
    queue.pop()
    assert [queue.ahead_of(*item) for item in ((20, 1_000), (20, 10), (5, 10))] == [10_000, 200, 10_000]
