"""Where the password comes from, a stored state under a wrong one, and changing it."""

from unittest.mock import Mock

import pytest

import raftkv
from raftkv.errors import Corrupt, InvalidSettings
from raftkv.objects.machine.journal import START, Journal
from raftkv.objects.syncobj import SyncObjConf, SyncObjException
from raftkv.objects.syncobj.member import Member
from raftkv.objects.syncobj.passwords import PASSWORD, PASSWORD_FILE, PREVIOUS_PASSWORD, Keyring, password_of
from raftkv.objects.syncobj.signed_pickle import Kind, Signer, marked, pickled, secret_of
from raftkv_cli.polling import wait_until
from tests.objects.syncobj.conftest import SECONDS, addresses


@pytest.fixture
def start(make, tmp_path):
    """Starts a counter on its files, as node `number` of a cluster of `size`."""
    places = addresses(3)

    def one(password, number=0, size=1):
        journal = str(tmp_path / str(number))
        return make(own=places[number], others=places[:size], password=password, journalFile=journal)

    return one


def add(counter):
    return counter.add(sync=True, timeout=SECONDS)


def journal_of(counter, password=None):
    return Journal(counter._SyncObj__engine.member.node, "syncobj", Signer(secret_of(password)))


def append_call(counter, password, number):
    journal_of(counter, password).append({"x:1": marked(Kind.CALL, pickled(("0.add_v0", (number,))))}, SECONDS)


def count_to_two_and_stop(counters, compacts):
    add(counters[0])
    if compacts:
        counters[0].forceLogCompaction()
        wait_until("there is a snapshot", lambda: journal_of(counters[0]).load()[1], SECONDS)
    add(counters[-1])
    for counter in counters:
        counter.destroy_synchronous()


def assert_locked_out(counter):
    counter.forceLogCompaction()
    with pytest.raises(SyncObjException, match=PREVIOUS_PASSWORD):
        add(counter)
    assert not counter.isReady()
    assert counter.raftLastApplied < counter.raftCommitIndex, "Patroni would start on the empty state"
    counter.destroy_synchronous()


@pytest.mark.long
@pytest.mark.sample(2)
@pytest.mark.parametrize(("old", "new"), [("old", "new"), (None, "new"), ("old", None)])
@pytest.mark.parametrize("compacts", [False, True])
def test_another_password_opens_the_state_only_with_the_previous_one(start, monkeypatch, old, new, compacts):
    count_to_two_and_stop([start(old)], compacts)
    assert_locked_out(start(new))
    monkeypatch.setenv(PREVIOUS_PASSWORD, "mistyped")
    assert_locked_out(start(new))

    monkeypatch.setenv(PREVIOUS_PASSWORD, old or "")
    for expected in 3, 4:
        changed = start(new)
        assert add(changed) == expected
        append_call(changed, old, 100)
        changed.destroy_synchronous()

    monkeypatch.delenv(PREVIOUS_PASSWORD)
    assert_locked_out(start(old))
    assert add(start(new)) == 5


@pytest.mark.long
@pytest.mark.parametrize("compacts", [False, True])
def test_a_node_that_missed_the_change_needs_only_the_new_password(start, monkeypatch, compacts):
    count_to_two_and_stop([start("old", number, 3) for number in range(3)], compacts)
    monkeypatch.setenv(PREVIOUS_PASSWORD, "old")
    pair = [start("new", number, 3) for number in range(2)]
    assert [add(counter) for counter in pair] == [3, 4]
    monkeypatch.delenv(PREVIOUS_PASSWORD)
    assert add(start("new", 2, 3)) == 5


@pytest.mark.long
def test_a_journal_of_two_passwords_opens_with_either(start):
    """Release 0.9.0 started empty after a change of password, and appended to the old entries."""
    counter = start("old")
    add(counter)
    append_call(counter, "new", 100)
    for password, expected in ("new", 101), ("old", 2):
        counter.destroy_synchronous()
        counter = start(password)
        assert add(counter) == expected


@pytest.mark.long
def test_a_strangers_first_entry_does_not_lock_the_members_out(start):
    counter = start("ours")
    wait_until("it is ready", counter.isReady, SECONDS)
    append_call(counter, "theirs", 100)
    wait_until("it has signed an entry", lambda: counter._getRaftLogSize() == 2, SECONDS)
    counter.destroy_synchronous()
    assert add(start("ours")) == 1


def test_only_well_formed_entries_count_as_another_passwords_state():
    keyring = Keyring(b"ours")
    for data, is_state in (b"", False), (b"\x81noise", False), (b"\x81\xa1a\xc4\x01b", True):
        with pytest.raises(raftkv.Corrupt):
            keyring.verify(Signer(b"theirs").sign(data))
        assert keyring.is_locked_out == is_state, "the wrong password went unnoticed"


def test_conditional_writes_never_pass_an_unseen_entry():
    with raftkv.Node(None, client=None, peer=addresses(1)[0]) as node:
        journal = Journal(node, "journal")
        first, second = (journal.append({"call": b""}, SECONDS) for _ in range(2))
        assert not journal.append_after(START, {"import": b""}, SECONDS), "a call was overwritten"
        assert not journal.replace_all(first, b"state"), "a call was overwritten"
        assert journal.replace_all(second, b"state")
        assert journal.read(second, 1, 0) is None, "every reader must load the snapshot"


@pytest.mark.parametrize(("variable", "opened"), [(None, []), ("", [None, ""]), ("old", ["old"])])
def test_the_previous_password_opens_only_what_it_signed(monkeypatch, variable, opened):
    if variable is not None:
        monkeypatch.setenv(PREVIOUS_PASSWORD, variable)
    keyring = Keyring(b"new")
    for password in None, "", "old":
        signed = Signer(secret_of(password)).sign(b"state")
        if password in opened:
            assert keyring.verify_snapshot(signed) == b"state"
        else:
            with pytest.raises(Corrupt):
                keyring.verify_snapshot(signed)


@pytest.mark.long
def test_the_variable_and_the_file_give_the_same_password_as_the_program(start, monkeypatch, tmp_path):
    count_to_two_and_stop([start("sésame")], compacts=False)
    monkeypatch.setenv(PASSWORD, "sésame")
    count_to_two_and_stop([start(None)], compacts=False)
    monkeypatch.setenv(PASSWORD, "")
    (tmp_path / "password").write_text("sésame\n", encoding="utf-8")
    monkeypatch.setenv(PASSWORD_FILE, str(tmp_path / "password"))
    assert add(start(None)) == 5


def test_the_programs_own_password_wins(monkeypatch):
    monkeypatch.setenv(PASSWORD, "other")
    monkeypatch.setenv(PASSWORD_FILE, "missing")
    assert password_of("own") == "own"


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_a_password_file_may_have_a_bom_and_crlf(monkeypatch, tmp_path, encoding):
    (tmp_path / "password").write_bytes("two wörds\r\n".encode(encoding))
    monkeypatch.setenv(PASSWORD_FILE, str(tmp_path / "password"))
    assert password_of(None) == "two wörds"


@pytest.mark.parametrize(("text", "variable"), [(None, ""), ("\ufeff\r\n", ""), ("one\ntwo", ""), ("one", "two")])
def test_a_missing_empty_or_ambiguous_password_is_refused(make, monkeypatch, tmp_path, text, variable):
    if text is not None:
        (tmp_path / "password").write_text(text, encoding="utf-8")
    monkeypatch.setenv(PASSWORD_FILE, str(tmp_path / "password"))
    monkeypatch.setenv(PASSWORD, variable)
    with pytest.raises(InvalidSettings, match=PASSWORD_FILE):
        make()


def test_empty_variables_do_not_let_a_node_run_exposed(make, monkeypatch):
    monkeypatch.setenv(PASSWORD, "")
    monkeypatch.setenv(PASSWORD_FILE, "")
    with pytest.raises(InvalidSettings, match=f"{PASSWORD}, .*{PASSWORD_FILE}"):
        make(bindAddress="0.0.0.0:4321")


@pytest.mark.parametrize("empty", ["", b""])
def test_an_exposed_node_refuses_an_empty_password_unless_the_environment_has_one(monkeypatch, empty):
    """The node is never started."""
    conf = SyncObjConf(password=empty, bindAddress="0.0.0.0:4321")
    with pytest.raises(InvalidSettings, match=PREVIOUS_PASSWORD):
        Member("127.0.0.1:4321", [], conf, secret_of(password_of(empty)), Mock())
    monkeypatch.setenv(PASSWORD, "outside")
    assert password_of(empty) == b"outside"
    Member("127.0.0.1:4321", [], conf, secret_of(password_of(empty)), Mock())
