"""The procedures for changing a machine's class, on real nodes. Commands and programs are taken from the guide."""

import re
import sys
from dataclasses import field
from decimal import Decimal
from pathlib import Path

import pytest
from click.testing import CliRunner

import raftkv
from raftkv.errors import UnknownFormat
from raftkv.net.loopback import HOST, Ports
from tests.admin.history.commands import main, position, run
from tests.waiting import run_program

pytestmark = pytest.mark.long
GUIDE = (Path(__file__).parents[3] / "docs/guides/state-machines.md").read_text(encoding="utf-8")
PRICE = Decimal("7.50")


class Bare(raftkv.Machine):
    euros: dict = field(default_factory=dict)

    @raftkv.command
    def add(self, item: str, euros: Decimal) -> Decimal:
        self.euros[item] = self.euros.get(item, 0) + euros
        return self.euros[item]


class Converting(Bare):
    @raftkv.command
    def add(self, item: str, euros: Decimal) -> Decimal:
        self.euros[item] = Decimal(self.euros.get(item, 0)) + euros
        return self.euros[item]


class Declared(Bare):
    euros: dict[str, Decimal] = field(default_factory=dict)


class Cents(raftkv.Machine):
    cents: dict[str, int] = field(default_factory=dict)

    @staticmethod
    def migrate_fields(saved):
        return {"cents": {item: int(100 * euros) for item, euros in saved["euros"].items()}}

    @raftkv.command
    def add(self, item: str, euros: Decimal) -> Decimal:
        self.cents[item] = self.cents.get(item, 0) + int(100 * euros)
        return Decimal("0.01") * self.cents[item]


class EurosAgain(Declared):
    @staticmethod
    def migrate_fields(saved):
        return {"euros": {item: Decimal("0.01") * cents for item, cents in saved["cents"].items()}}


def add_as(kind, node, euros=PRICE):
    with kind.replicated(node, "prices") as prices:
        return prices.add("tea", euros)


def section(title, peer):
    """Return a section of the guide, with `peer` as its address."""
    text = GUIDE.partition(f"### {title}\n")[2].partition("\n### ")[0]
    return re.sub(r"127\.0\.0\.1:\d+", peer, text)


def commands_in(text):
    return [line.split() for line in re.findall(r"^ *raftkv (.*)$", text.replace("\\\n", ""), re.MULTILINE)]


def run_offline(arguments):
    result = CliRunner().invoke(main, arguments)
    assert result.exit_code == 0, result.output


def test_a_rehearsal_migrates_only_the_copy(make_node, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    node = make_node().start()
    add_as(Declared, node)
    text = section("Rehearse an edit", f"{HOST}:{Ports.free(1).peer[0]}")
    create, restore = commands_in(text)
    run(node, *create)
    run_offline(restore)
    imports = "from dataclasses import field\nfrom decimal import Decimal\nimport raftkv\n"
    Path("shop.py").write_text(imports + re.search(r"(?ms)^class Prices.*?(?=^```)", GUIDE)[0])
    [program] = re.findall(r"```python3\n(.*?)```", text, re.DOTALL)
    assert "cents={'tea': 750}" in run_program([sys.executable, "-c", program]).stdout
    assert add_as(Declared, node) == 2 * PRICE


def test_a_backup_of_an_earlier_moment_takes_a_migration_back(make_node, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    peer = f"{HOST}:{Ports.free(1).peer[0]}"
    with make_node(peer=peer) as node:
        add_as(Bare, node)
        create, restore = commands_in(section("Undo a migration", peer).replace("10m", position(node)))
        add_as(Cents, node)
        with pytest.raises(UnknownFormat):
            add_as(Bare, node)
        run(node, *create)
    Path("data").rename("migrated")
    run_offline(restore)
    assert add_as(Bare, make_node(peer=peer).start()) == 2 * PRICE


def test_a_reverse_migration_keeps_the_later_calls(make_node):
    node = make_node().start()
    assert [add_as(kind, node) / PRICE for kind in (Declared, Cents, EurosAgain, Declared)] == [1, 2, 3, 4]


def test_programs_that_convert_their_values_may_restart_while_a_type_is_declared(make_node):
    node = make_node().start()
    for number, (old, new) in enumerate([(Bare, Converting), (Converting, Declared)]):
        with new.replicated(node, "prices") as running:
            for kind in old, new, old:
                add_as(kind, node)
            assert running.add("tea", PRICE) == 4 * (number + 1) * PRICE


class WithImport(Bare):
    @raftkv.command
    def import_price(self, item: str, euros: Decimal) -> None:
        self.euros[item] = euros

    @raftkv.query
    def all_prices(self) -> dict[str, Decimal]:
        return self.euros


class Corrected(WithImport):
    @raftkv.command
    def add(self, item: str, euros: Decimal) -> Decimal:
        self.euros[item] = self.euros.get(item, 0) + 2 * euros
        return self.euros[item]


class CorrectedAndRetired(Corrected):
    @raftkv.command
    def import_price(self, item: str, euros: Decimal) -> None:
        raise RuntimeError("the import is over")


@pytest.mark.parametrize("retired_too_early", [False, True])
def test_a_correction_applies_if_the_retired_command_has_its_old_body(make_node, retired_too_early):
    node = make_node().start()

    def prices_in(kind, **options):
        with kind.replicated(node, "prices", **options) as prices:
            prices.add("tea", Decimal(0))  # so that closing saves a snapshot
            return prices.all_prices()

    with WithImport.replicated(node, "prices") as prices:
        prices.import_price("milk", PRICE)
        prices.add("tea", PRICE)
    if retired_too_early:
        assert prices_in(CorrectedAndRetired, accept_changes=True) == {"milk": PRICE, "tea": PRICE}
    assert prices_in(Corrected, accept_changes=True) == {"milk": PRICE, "tea": 2 * PRICE}
    assert prices_in(CorrectedAndRetired) == {"milk": PRICE, "tea": 2 * PRICE}
