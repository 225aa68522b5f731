"""What each edit of a class makes of a young machine, which has a call history, and of an old one, which has none."""

import re
from typing import NamedTuple

import pytest

from raftkv.errors import UnknownFormat
from tests.objects.machine.edited_shop import first_snapshot, reopened

# Edits of the source.
FEE = {"FEE = 1": "FEE = 2"}
RENAME = {"money": "funds"}
CENTS = RENAME | {"SCALE = 1": "SCALE = 100"}
RETIRE = {"self.lines.append(Line(who, number))": "raise RuntimeError('retired')"}
DROP_VERSION = {"command\n    def order": "command(version=2)\n    def order"}
COUNTER = {"= 10\n": "= 10\n    paid: int = 0\n", "= Kind.CARD": "= Kind.CARD; self.paid += 1"}
RENUMBER = {"CARD = 1": "CARD = 3"}
FLAGS = {"kinds": "cards", "= Kind.CARD": "= True"}
DROP_KINDS = {"kinds: dict = field(default_factory=dict)": "", "self.kinds[who] = Kind.CARD": ""}
UNITS = {"count: int": "units: int"}
NUMBERS = {"lines": "rows", "Line(who, number)": "number"}
DECLARE_MONEY = {"money: dict": "money: dict[str, Decimal]"}
DECLARE_KINDS = {"kinds: dict": "kinds: dict[str, Kind]"}
DECLARE = DECLARE_MONEY | DECLARE_KINDS | {"lines: list": "lines: list[Line]"}

# Hooks.
MOVE = "s['funds'] = s.pop('money')"
LEFT_OVER = "s['money'] = s.pop('cash')"
REJECT = f"{MOVE}; assert not s['funds'], 'bad data'"
AS_TEXT = "int(v.replace('.', ''))"


def funds(expression):
    return f"s['funds'] = {{k: {expression} for k, v in s.pop('money').items()}}"


def cards(expression):
    return f"s['cards'] = {{k: {expression} for k, v in s.pop('kinds').items()}}"


def rows(expression):
    return f"s['rows'] = [{expression} for v in s.pop('lines')]"


# Results: a part of the machine's repr.
KEPT = "={'a': Decimal('19.00')}, kinds={'a': <Kind.CARD: 1>}, lines=[Line(who='a', count=3)], limit=10"
REFUSED = "refused"
RECOMPUTED, NOT_REPLAYED = "state_recomputed", "calls_not_replayed"


def balance(number):
    return f"{{'a': Decimal('{number}.00')}}"


class Row(NamedTuple):
    """An edit and its results. Only the young machine logs `warning`. Both releases have the edit `base`."""

    edit: dict
    hook: str
    young: str
    old: str | None = None  # None: the same
    warning: str = ""
    base: dict | None = None


EDITS = {
    "nothing": Row({}, "", KEPT),
    "raise the fee": Row(FEE, "", KEPT),
    "retire a command": Row(RETIRE, "", KEPT),
    "drop a command's version": Row(DROP_VERSION, "", KEPT),
    "change a default": Row({"= 10": "= 2"}, "", KEPT),
    "add a field": Row(COUNTER, "", f"{KEPT}, paid=0"),
    "rename a field": Row(RENAME, "", REFUSED),
    "renumber an enum": Row(RENUMBER, "", REFUSED),
    "rename an enum": Row({"Kind": "Way"}, "", "<Way.CARD: 1>"),
    "rename a member": Row({"CARD": "VISA"}, "", "<Kind.VISA: 1>"),
    "rename a record": Row({"Line": "Item"}, "", "Item(who='a', count=3)"),
    "add a record's field": Row({"count: int": "count: int\n    note: str = ''"}, "", "count=3, note=''"),
    "rename a record's field": Row(UNITS, "", REFUSED),
    "make a record a named tuple": Row({"@dataclass\nclass Line": "class Line(NamedTuple)"}, "", KEPT),
    # Hooks that convert the state.
    "move a field": Row(RENAME, MOVE, KEPT),
    "move a field and raise the fee": Row(RENAME | FEE, MOVE, KEPT),
    "discard a field": Row(RENAME, "del s['money']", "funds={}"),
    "multiply": Row(CENTS, funds("100 * v"), balance(1900)),
    "multiply a declared Decimal": Row(CENTS, funds("100 * v"), balance(1900), base=DECLARE_MONEY),
    "convert and multiply": Row(CENTS, funds("100 * Decimal(v)"), balance(1900)),
    "add a bonus": Row(RENAME, funds("v + 5"), balance(24)),
    "find a member": Row(FLAGS, cards("v is Kind.CARD and v in {Kind.CARD}"), "{'a': True}"),
    "find a declared member": Row(
        FLAGS | {"dict[str, Kind]": "dict"}, cards("v is Kind.CARD"), "{'a': True}", base=DECLARE_KINDS
    ),
    "find a renumbered member": Row(FLAGS | RENUMBER, cards("v is Kind.CARD"), "{'a': True}"),
    "convert to a member": Row(FLAGS, cards("Kind(v) is Kind.CARD"), "{'a': True}"),
    "edit records in place": Row(UNITS, "for v in s['lines']: v['units'] = v.pop('count')", "Line(who='a', units=3)"),
    "copy records to dicts": Row({"lines": "rows"}, rows("{**v}"), "[{'who': 'a', 'count': 3}]"),
    # Hooks that expect other types.
    "multiply text": Row(CENTS, funds(AS_TEXT), REFUSED),
    "multiply text and raise the fee": Row(CENTS | FEE, funds(AS_TEXT), REFUSED),
    "multiply text and add a field": Row(CENTS | COUNTER, funds(AS_TEXT), REFUSED),
    "multiply text and drop a version": Row(CENTS | DROP_VERSION, funds(AS_TEXT), REFUSED),
    "strip text": Row(RENAME, funds("v.strip()"), KEPT, REFUSED, RECOMPUTED),
    "strip text and raise the fee": Row(RENAME | FEE, funds("v.strip()"), REFUSED),
    "read a record's attribute": Row(NUMBERS, rows("v.count"), REFUSED),
    # Hooks whose results do not load.
    "forget a removed field": Row(RENAME | DROP_KINDS, MOVE, REFUSED),
    "forget a record's field": Row(RENAME | UNITS, MOVE, "units=3", REFUSED, RECOMPUTED),
    "misspell a field": Row(RENAME | FEE, "s['fund'] = s.pop('money')", REFUSED),
    # Hooks that reject the data.
    "reject values that a replay changes": Row(CENTS, REJECT, REFUSED),
    "reject values that a replay drops": Row(RENAME | DROP_KINDS, f"del s['kinds']; {REJECT}", REFUSED),
    "reject values that a replay keeps": Row(RENAME, REJECT, KEPT, REFUSED, RECOMPUTED),
}
ACCEPTED_EDITS = {
    "nothing": Row({}, "", KEPT),
    "raise the fee": Row(FEE, "", balance(17), KEPT, RECOMPUTED),
    "raise the fee beside an old hook": Row(FEE, LEFT_OVER, balance(17), KEPT, RECOMPUTED),
    "raise the fee and drop a version": Row(FEE | DROP_VERSION, "", KEPT, KEPT, NOT_REPLAYED),
    "retire a command": Row(RETIRE, "", KEPT, KEPT, NOT_REPLAYED),
    "tighten a check": Row({"> self.limit": "> 2"}, "", KEPT, KEPT, NOT_REPLAYED),
    "relax a check": Row({"> self.limit": "> 200"}, "", KEPT),
    "rename a field": Row(RENAME, "", KEPT, REFUSED, RECOMPUTED),
    "rename a record's field": Row(UNITS, LEFT_OVER, "units=3", REFUSED, RECOMPUTED),
    "renumber an enum": Row(RENUMBER, "", "<Kind.CARD: 3>", warning=RECOMPUTED),
    "add a bonus": Row(RENAME, funds("Decimal(v) + 5"), KEPT, balance(24), RECOMPUTED),
    "multiply text": Row(CENTS, funds(AS_TEXT), balance(1900), REFUSED, RECOMPUTED),
    "convert and raise the fee": Row(CENTS | FEE, funds("100 * Decimal(v)"), balance(1700), balance(1900), RECOMPUTED),
}


def events(caplog):
    return " ".join(re.findall(r"event=(\w+)", caplog.text))


def check(row, age, caplog, accept):
    base = row.base or {}
    snapshot = first_snapshot(base, has_history=age == "young")
    try:
        found = reopened(snapshot, base | row.edit, row.hook, accept=accept)
    except UnknownFormat:
        found = REFUSED
    expected, warning = (row.young, row.warning) if age == "young" else (row.old or row.young, "")
    assert expected in found
    assert events(caplog) == warning


@pytest.mark.parametrize("age", ["young", "old"])
@pytest.mark.parametrize("name", EDITS)
def test_an_edit_has_its_listed_result(name, age, caplog):
    check(EDITS[name], age, caplog, accept=False)


@pytest.mark.parametrize("age", ["young", "old"])
@pytest.mark.parametrize("name", ACCEPTED_EDITS)
def test_an_accepted_edit_has_its_listed_result(name, age, caplog):
    check(ACCEPTED_EDITS[name], age, caplog, accept=True)


def test_a_hook_that_rejects_the_data_is_not_overruled():
    with pytest.raises(UnknownFormat, match="bad data"):
        reopened(first_snapshot(), RENAME | FEE, REJECT)


def test_accepted_changes_keep_the_calls_of_a_retired_command():
    assert KEPT in reopened(first_snapshot(), RETIRE, accept=True)


def test_a_hook_that_fails_does_not_make_past_calls_pay_a_new_fee():
    with pytest.raises(UnknownFormat, match="AttributeError"):
        reopened(first_snapshot(), {"kinds": "cards"} | FEE, cards("v.upper()"))


def test_no_replay_stands_in_for_a_hook_with_the_former_name():
    """The replay would reproduce every saved value, without the bonus."""
    with pytest.raises(UnknownFormat, match="rename the hook"):
        reopened(first_snapshot(), RENAME, funds("Decimal(v) + 5"), hook_name="migrate_state")


def test_the_warning_names_the_changed_field_the_cause_and_the_way_back(caplog):
    reopened(first_snapshot(), FEE, accept=True)
    for part in "changed_fields=money ", "accept_changes", "raftkv backup create":
        assert part in caplog.text


def test_a_declaration_of_scalars_can_be_rolled_back(caplog):
    assert KEPT in reopened(first_snapshot(), DECLARE)
    assert KEPT in reopened(first_snapshot(DECLARE_MONEY | DECLARE_KINDS, has_history=False), {})
    assert not events(caplog)
    with pytest.raises(UnknownFormat, match="lines"):
        reopened(first_snapshot(DECLARE), {})
