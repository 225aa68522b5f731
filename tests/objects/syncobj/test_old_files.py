"""Importing PySyncObj's own journal and dump files."""

import gzip
import shutil
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext
from pathlib import Path
from typing import Any

import pysyncobj
import pytest
from click.testing import CliRunner

import raftkv
from raftkv.client.client import Now
from raftkv.objects import syncobj
from raftkv.objects.machine.journal import Journal
from raftkv.objects.syncobj import ReplDict, SyncObjException
from raftkv.objects.syncobj.old_files import Left, read_files
from raftkv.objects.syncobj.signed_pickle import pickled
from raftkv_cli.main import main
from raftkv_cli.polling import wait_until
from tests.objects.syncobj.conftest import QUICK, SECONDS, MakeObject, addresses


def totals_of(engine: Any) -> type[Any]:
    """The same class for either engine, with two versions of a method."""

    class Totals(engine.SyncObj):  # type: ignore[misc]  # which one is the point
        def __init__(self, own: str, others: list[str], conf: Any = None, consumers: Any = None) -> None:
            super().__init__(own, others, conf, consumers)
            self.__total = 0

        @engine.replicated
        def add(self, number: int) -> int:
            self.__total += number
            return self.__total

        @engine.replicated(ver=1)  # type: ignore[no-redef]
        def add(self, number: int) -> int:  # noqa: F811 - that is how such programs are written
            self.__total += 10 * number
            return self.__total

        def total(self) -> int:
            return self.__total

    return Totals


def left_by_pysyncobj(journal: Path, dump: Path, dumped_version: int = 0) -> None:
    """Calls before and after a dump, and a change of the version, which may be in the dump."""
    names = ReplDict()
    conf = pysyncobj.SyncObjConf(**QUICK, journalFile=str(journal), fullDumpFile=str(dump), useFork=False)
    old = totals_of(pysyncobj)(addresses(1)[0], [], conf, [names])
    wait_until("it is ready", old.isReady, SECONDS)
    for number in range(4):
        old.add(number, sync=True, timeout=SECONDS)
    names.set("colour", "blue", sync=True, timeout=SECONDS)
    old.setCodeVersion(dumped_version)
    wait_until("the version is in use", lambda: old.getCodeVersion() == dumped_version, SECONDS)
    old.forceLogCompaction()
    wait_until("there is a dump", dump.exists, SECONDS)
    old.setCodeVersion(1)
    wait_until("the version is in use", lambda: old.getCodeVersion() == 1, SECONDS)
    assert old.add(1, sync=True, timeout=SECONDS) == 16
    names.set("size", value=3, sync=True, timeout=SECONDS)
    old.destroy_synchronous()


def test_the_state_comes_from_the_files(make: MakeObject, tmp_path: Path) -> None:
    """Dump and journal together make all nodes what the old one was; the files stay as they are, and nothing is taken over twice."""
    journal, dump = tmp_path / "journal", tmp_path / "dump"
    left_by_pysyncobj(journal, dump)
    before = journal.read_bytes(), dump.read_bytes()
    places = addresses(2)
    names = [ReplDict(), ReplDict()]
    kind = totals_of(syncobj)
    objects = [
        make(kind, own=place, others=places, consumers=[each]) for place, each in zip(places, names, strict=True)
    ]
    with pytest.raises(raftkv.InvalidRequest, match="not in the dump"):
        objects[0].takeOver(journalFile=journal)
    with pytest.raises(FileNotFoundError):
        objects[0].takeOver(journalFile=tmp_path / "none")
    assert objects[0].takeOver(journal, dump) == 2
    wait_until("the other has it", lambda: names[1].rawData() == {"colour": "blue", "size": 3}, SECONDS)
    assert [one.total() for one in objects] == [16, 16]
    assert objects[1].add(1, sync=True) == 26
    with pytest.raises(SyncObjException, match="already"):
        objects[1].takeOver(journal, dump)
    assert (journal.read_bytes(), dump.read_bytes()) == before


@pytest.mark.long
@pytest.mark.parametrize("setting", ["journalFile", "fullDumpFile"])
def test_beside_the_files_no_node_serves_until_one_has_imported_them(
    make: MakeObject, tmp_path: Path, setting: str
) -> None:
    """The refusal outlasts a restart, although the nodes have directories by then."""
    journal, dump = tmp_path / "journal", tmp_path / "dump"
    left_by_pysyncobj(journal, dump)
    places, ready = addresses(2), threading.Semaphore(0)
    own = journal if setting == "journalFile" else dump
    files = {places[0]: own, places[1]: shutil.copy(own, tmp_path / "copy")}

    def start(place: str) -> Any:
        conf = {setting: str(files[place]), "onReady": ready.release}
        return make(totals_of(syncobj), own=place, others=places, consumers=[ReplDict()], **conf)

    for is_restart in False, True:
        objects = [*map(start, places)]
        for one in objects:
            with pytest.raises(SyncObjException, match="raftkv import pysyncobj") as refusal:
                one.add(1, sync=True, timeout=SECONDS)
            assert isinstance(refusal.value.__cause__, raftkv.InvalidRequest)
            assert not one.isReady()
            assert one.raftLastApplied < one.raftCommitIndex
        if not is_restart:
            for one in objects:
                one.destroy_synchronous()
    assert not ready.acquire(blocking=False)
    objects[0].takeOver(journal, dump)
    assert objects[0].isReady()
    assert objects[0].add(1, sync=True, timeout=SECONDS) == 26
    assert all(ready.acquire(timeout=SECONDS) for _ in objects)
    assert objects[1].add(1, sync=True, timeout=SECONDS) == 36


@pytest.mark.long
def test_the_version_comes_from_the_dump(make: MakeObject, tmp_path: Path) -> None:
    """It stays in use; a program that lacks it is refused before anybody follows it there."""
    journal, dump = tmp_path / "journal", tmp_path / "dump"
    left_by_pysyncobj(journal, dump, dumped_version=1)
    with pytest.raises(raftkv.InvalidRequest, match="version 1 of the code"):
        make().takeOver(fullDumpFile=dump)
    new = make(totals_of(syncobj), consumers=[ReplDict()])
    assert new.takeOver(fullDumpFile=dump) == 0
    assert new.getCodeVersion() == 1
    assert new.add(1, sync=True) == 16


def test_file_that_pysyncobj_did_not_write_is_refused(tmp_path: Path) -> None:
    """Also one that is cut off, or has objects whose classes are not to be found; the message says what is wrong."""
    file = tmp_path / "file"
    for content in (b"", bytes(1000)):
        file.write_bytes(content)
        with pytest.raises(raftkv.InvalidRequest, match="file is not a PySyncObj journal"):
            read_files(file, None, [], 0, 0)
    for content, reason in (
        (b"", "EOFError"),
        (gzip.compress(b"c__main__\nJob\n."), "by calling takeOver in that script"),
    ):
        file.write_bytes(content)
        with pytest.raises(raftkv.InvalidRequest, match=reason):
            read_files(None, file, [], 0, 0)


@pytest.mark.long
def test_a_failed_import_reports_why(make: MakeObject, tmp_path: Path) -> None:
    """Where nodes are missing that a new cluster waits for; and at once where the node itself cannot run."""
    places = addresses(2)
    with pytest.raises(SyncObjException, match="Timeout") as raised:
        make(own=places[0], others=places).takeOver(tmp_path / "journal", timeout=0.5)
    assert "all if the cluster is new" in str(raised.value.__cause__)
    with pytest.raises(raftkv.Unavailable, match="in use"):
        make(own=places[0], maxBindRetries=1).takeOver(tmp_path / "journal", timeout=5)


@pytest.mark.long
def test_no_consumer_is_left_behind(make: MakeObject, tmp_path: Path) -> None:
    """A program that has another number of them than the old one is refused, instead of losing what one held."""
    dump = tmp_path / "dump"
    left_by_pysyncobj(tmp_path / "journal", dump)
    for consumers in ([], [ReplDict(), ReplDict()]):
        with pytest.raises(raftkv.InvalidRequest, match=f"of 1 consumers, but the object has {len(consumers)}"):
            make(totals_of(syncobj), consumers=consumers).takeOver(fullDumpFile=dump)


@pytest.mark.long
def test_all_programs_may_take_over_when_they_begin(make: MakeObject, tmp_path: Path) -> None:
    """They are the same program. One of them does it, and the others are told."""
    journal = tmp_path / "journal"
    old = totals_of(pysyncobj)(addresses(1)[0], [], pysyncobj.SyncObjConf(**QUICK, journalFile=str(journal)))
    old.add(3, sync=True, timeout=SECONDS)
    old.destroy_synchronous()
    places, together = addresses(2), threading.Barrier(2)
    nodes = [make(totals_of(syncobj), own=place, others=places) for place in places]

    def begin(node: Any) -> object:
        wait_until("it is ready", node.isReady, SECONDS)
        together.wait(SECONDS)
        try:
            return node.takeOver(journal)
        except SyncObjException as error:
            return str(error).partition(";")[0]

    with ThreadPoolExecutor(2) as pool:
        assert {*pool.map(begin, nodes)} == {1, "this cluster has a state already"}
    assert nodes[0].add(1, sync=True) == 4


@pytest.mark.long
def test_an_object_that_does_not_tick_by_itself_takes_over_too(make: MakeObject, tmp_path: Path) -> None:
    """Nobody else ticks while the program waits for it."""
    journal, dump = tmp_path / "journal", tmp_path / "dump"
    left_by_pysyncobj(journal, dump)
    names = ReplDict()
    alone = make(totals_of(syncobj), consumers=[names], autoTick=False)
    assert alone.takeOver(journal, dump) == 2
    assert names.rawData() == {"colour": "blue", "size": 3}


@pytest.mark.long
def test_the_command_line_takes_over_for_a_program(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The program finds the state when it begins."""
    monkeypatch.chdir(tmp_path)
    place = addresses(1)[0]
    text = f'''
from pysyncobj import SyncObj, SyncObjConf
from pysyncobj.batteries import ReplCounter

counter = ReplCounter()

def make():
    return SyncObj("{place}", [], SyncObjConf(journalFile="journal"), consumers=[counter])
'''
    (tmp_path / "old_program.py").write_text(text, encoding="utf-8")
    ours = text.replace("from pysyncobj.batteries", "from raftkv.objects.syncobj").replace(
        "from pysyncobj", "from raftkv.objects.syncobj"
    )
    (tmp_path / "new_program.py").write_text(ours, encoding="utf-8")
    ending = "made.destroy_synchronous()"
    run(f"from old_program import *; made = make(); [counter.inc(sync=True) for _ in range(3)]; {ending}")
    command = ["import", "pysyncobj", "--factory", "new_program:make", "--journal", "journal"]
    taken = subprocess.run(
        [sys.executable, "-m", "raftkv", *command], capture_output=True, text=True, timeout=60, check=False
    )
    assert (taken.returncode, taken.stdout) == (0, "imported 3 calls\n"), taken.stderr
    assert run(f"from new_program import *; made = make(); print(counter.inc(sync=True)); {ending}") == "4\n"


def test_a_program_with_the_old_import_gets_an_error(tmp_path: Path) -> None:
    """What it makes is PySyncObj's own, and takes nothing over."""
    journal = tmp_path / "journal"
    journal.touch()
    result = CliRunner().invoke(
        main, ["import", "pysyncobj", "--factory", "pysyncobj:SyncObjConsumer", "--journal", str(journal)]
    )
    assert "<class 'pysyncobj.syncobj.SyncObjConsumer'>; it must return a raftkv" in result.output


def run(code: str) -> str:
    """What a program writes."""
    return subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, timeout=60, check=True).stdout


def test_an_imported_state_is_pickled_under_its_released_name() -> None:
    """Replicas that still run release 0.1.0 must be able to unpickle the import record."""
    assert b"craftkv.objects.syncobj.old_files\nLeft\n" in pickled(Left({}, [], [], 1), 2)


@pytest.mark.long
@pytest.mark.parametrize(("added", "total"), [(5, 5), (0, 16)])
def test_a_call_just_before_the_commit_stops_the_import_if_it_changes_the_state(make, monkeypatch, added, total):
    counter = make()
    monkeypatch.setattr(syncobj.syncobj, "read_files", lambda *_: Left({"count": 16}, [], [], 1))
    newest, calls = Journal._newest, [added]

    def then_call(journal, client):
        found = newest(journal, client)
        if calls and isinstance(client, Now):
            counter.add(calls.pop(), sync=True, timeout=SECONDS)
        return found

    monkeypatch.setattr(Journal, "_newest", then_call)
    with pytest.raises(SyncObjException, match="already") if added else nullcontext():
        counter.takeOver("journal")
    assert (calls, counter.count) == ([], total)
