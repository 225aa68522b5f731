"""Per-client quotas for what a client may hold indefinitely: transactions, watched and blocked keys, subscriptions.

The node never takes these back from an idle client, so a quota must leave enough for the clients that come later. A
client may hold the largest of three amounts:

- half of what the other clients have left of the budget;
- 1/32 of what they have left of the budget plus a reserve of 50%. By the first rule alone, a dozen greedy clients would
  leave 1/4,096 of the budget. With the reserve they leave the next client more than 1%;
- 1/10,000 of the budget, whatever the others hold.
"""

from raftkv.node.router.overload.limits import GUARANTEED_PARTS, RESERVE_PARTS


def guaranteed_quota(budget: int) -> int:
    """Return how much of `budget` every client may hold."""
    return budget // GUARANTEED_PARTS


def describe_quota(budget: int, name: str) -> str:
    """Return the words for the quota of a memory `budget` in an error message."""
    return f"the per-client memory quota: at most half of what other clients leave of {budget} bytes ({name})"


def within_quota(own: int, others: int, budget: int) -> bool:
    """Return whether one client may hold `own` of `budget` while the other clients hold `others`."""
    free = budget - others
    return 2 * own <= free or own <= max((free + budget // 2) // RESERVE_PARTS, guaranteed_quota(budget))
