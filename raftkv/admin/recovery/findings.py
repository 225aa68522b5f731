"""What a recovery has found and chosen, as the operator sees it before confirming."""

from datetime import UTC

from msgspec import Struct

from raftkv.admin.recovery.decision import Choice, Survey
from raftkv.backup.history.moments import shown
from raftkv.backup.stores.redaction import redacted
from raftkv.codec.recovery import Holding

BACKUP = "backup"


class Found(Struct, frozen=True):
    """One node, or the backup. `state` is "data", "empty", "unusable" or "silent", and `detail` is a phrase."""

    name: str
    state: str
    detail: str
    epoch: int | None = None
    term: int | None = None
    index: int | None = None
    until_ms: int | None = None


class Findings(Struct, frozen=True):
    """All that was found. `first` begins the epoch. `code` is what the operator types to confirm."""

    found: list[Found]
    first: str
    uses_backup: bool
    outcome: str
    code: str
    group: str = ""


def findings_of(survey: Survey, choice: Choice, group: str) -> Findings:
    """Describe `choice`, and everything that it gives up."""
    chosen = "the backup" if choice.uses_backup else choice.first
    found = [Found(name, "silent", f"does not answer ({why})") for name, why in survey.silent.items()]
    for name, one in survey.answers.items():
        if one.holding is None:
            found.append(Found(name, "empty", "is empty"))
        elif one.flaw:
            found.append(_with_data(name, "unusable", one.holding, f"{one.flaw}{_lag(one.holding, choice, chosen)}"))
        else:
            found.append(_with_data(name, "data", one.holding, _until(one.holding) + _lag(one.holding, choice, chosen)))
    found.sort(key=lambda one: one.name)
    if (backup := choice.backup) is not None:
        detail = f"{_until(backup.holding)}{_lag(backup.holding, choice, chosen)} ({redacted(backup.choice.location)})"
        found.append(_with_data(BACKUP, "data", backup.holding, detail))
    source = "The backup" if choice.uses_backup else f"The data of {choice.first}"
    outcome = f"{source} will be used{f' for the group {group}' if group else ''}. Later writes are lost."
    if silent := ", ".join(sorted(survey.silent)):
        outcome += f" {silent} may have them, and will not be a member any more."
    if survey.service_voters:
        outcome += " Former members that --join does not lead to count as lost, so make sure that they are off."
    if survey.holders:
        outcome += " The nodes keep their present data in a subdirectory set-aside-N."
    code = (choice.holding.unique_id or choice.holding.first_cluster_id).hex()[:4]
    return Findings(found, choice.first, choice.uses_backup, outcome, code, group)


def _with_data(name: str, state: str, holding: Holding, detail: str) -> Found:
    reach = holding.reach
    return Found(name, state, detail, reach.epoch, reach.term, reach.index, holding.until_ms or None)


def _until(holding: Holding) -> str:
    return f"has data until {shown(holding.until_ms, UTC)}" if holding.until_ms else "has data"


def _lag(holding: Holding, choice: Choice, chosen: str) -> str:
    own, other = holding.reach, choice.holding.reach
    if own.epoch != other.epoch:
        return f", from {'before' if own.epoch < other.epoch else 'after'} the recovery that {chosen} knows last"
    difference = own.index - other.index
    if own == other:
        return ""
    if own < other and difference >= 0:
        return ", and ends with entries that were never committed"
    count = f"{abs(difference):,} {'entry' if abs(difference) == 1 else 'entries'}"
    return f", {count} {'more' if difference > 0 else 'fewer'} than {chosen}"
