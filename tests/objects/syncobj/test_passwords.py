"""A stored state under a wrong password, and changing the password."""

import pytest

import raftkv
from raftkv.objects.machine.journal import START, Journal
from raftkv.objects.syncobj import SyncObjException
from raftkv.objects.syncobj.passwords import PREVIOUS_PASSWORD, Keyring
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
