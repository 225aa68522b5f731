"""What a start does, for every combination of settings, directory and answers."""

from itertools import product
from pathlib import Path

import pytest
from msgspec.structs import replace

from raftkv.codec.handshake import NONCE_BYTES, PROTOCOL_VERSION, Hello
from raftkv.codec.origin import Origin
from raftkv.server.config.settings import Address, Contacts, NodeSettings
from raftkv.server.node_config import node_config
from raftkv.server.startup.decision import Action, Contents, Facts, decide
from raftkv.server.startup.join import new_identity
from raftkv.server.startup.referral import UNDECIDED
from raftkv.storage.restore_marks import Cause, Refusal

OPEN, RESTORE, REPLACE, REFUSE = Action.OPEN_LOG, Action.RESTORE, Action.REPLACE, Action.REFUSE
WAIT, JOIN, CREATE, RESUME = Action.WAIT, Action.JOIN, Action.CREATE, Action.RESUME

THREE = {f"n{number}": Address("127.0.0.1", 7100 + number) for number in (1, 2, 3)}
ALONE, NAME = {"n1": THREE["n1"]}, Contacts([Address("service", 7101)])


def settings(**given):
    return NodeSettings(name="n1", data_dir=Path("data"), client=Address("127.0.0.1", 7001), peer=THREE["n1"], **given)


def hello(name, cluster=b"c", **fields):
    first = Hello(PROTOCOL_VERSION, cluster, name, 1, 1, 0, "h:1", f"{name}:7101", b"n" * NONCE_BYTES)
    fields = {"origin": Origin(cluster), "entries": 9, "first_cluster_id": cluster, "cluster_name": "raftkv"} | fields
    return replace(first, **fields)


MEMBER, EMPTY = hello("n2"), hello("n3", origin=Origin(), entries=0)
RESTORING = {"cluster": ALONE, "restore_if_empty": True, "backup_to": "backups"}
SETTINGS = {
    "neither": settings(),
    "new": settings(cluster=THREE),
    "alone": settings(cluster=ALONE),
    "existing": settings(cluster=THREE, initial_cluster_state="existing"),
    "existing, voters": settings(cluster=THREE, initial_cluster_state="existing", voters=3),
    "join": settings(join=NAME),
    "join, voters": settings(join=NAME, voters=3),
    "restoring": settings(**RESTORING),
    "existing, restoring": settings(**RESTORING, initial_cluster_state="existing"),
}


def opened(name, **facts):
    return Facts(settings=SETTINGS[name], is_open=True, **facts)


BACKUP_TABLE = {
    Contents.NOTHING: [OPEN, OPEN, RESTORE, OPEN, REPLACE, REPLACE],
    Contents.DATA: [OPEN, OPEN, OPEN, OPEN, REPLACE, REPLACE],
    Contents.TAKE_OVER_DATA: [REFUSE, REFUSE, REPLACE, REPLACE, REPLACE, REPLACE],
    Contents.UNFINISHED_AUTOMATIC_RESTORE: [REFUSE, REFUSE, RESTORE, OPEN, REPLACE, REPLACE],
    Contents.UNFINISHED_MANUAL_RESTORE: [OPEN, OPEN, REFUSE, OPEN, REFUSE, REFUSE],
}
"""The columns: no backup, `restore_if_empty` and `take_over`, each without and with a contact."""


@pytest.mark.parametrize("contents", Contents)
def test_a_start_uses_the_backup_as_the_table_says(contents):
    columns = product((SETTINGS["alone"], SETTINGS["restoring"], settings(**RESTORING, take_over=True)), (None, MEMBER))
    actions = [decide(Facts(settings=own, contents=contents, contact=contact)).action for own, contact in columns]
    assert actions == BACKUP_TABLE[contents]


@pytest.mark.parametrize("contents", Contents)
def test_a_shared_node_that_moves_may_resume_only_data_that_was_written_with_take_over(contents):
    expected = Action.RESUME_IF_CLAIMED if contents is Contents.TAKE_OVER_DATA else BACKUP_TABLE[contents][4]
    moving = settings(**RESTORING, take_over=True, keeps_claim=True)
    assert decide(Facts(settings=moving, contents=contents)).action is expected


EMPTY_TABLE = {
    "neither": [REFUSE] * 6,
    "new": [CREATE] * 6,
    "alone": [CREATE] * 6,
    "existing": [WAIT, WAIT, JOIN, CREATE, WAIT, JOIN],
    "existing, voters": [WAIT, WAIT, JOIN, CREATE, WAIT, JOIN],
    "join, voters": [WAIT, WAIT, JOIN, CREATE, WAIT, JOIN],
    "join": [WAIT, JOIN, JOIN],
    "restoring": [CREATE] * 6,
    "existing, restoring": [REFUSE] * 6,
}
PEERS = [
    {"answers": {"a": OSError("refused")}},
    {"answers": {"a": EMPTY}},
    {"answers": {"a": EMPTY, "b": MEMBER}},
    {"answers": {"a": EMPTY}, "release": THREE},
    {"release": THREE, "holders": {"n2": MEMBER}},
    {"answers": {"b": MEMBER}, "release": THREE},
]
"""The columns. `raftkv bootstrap` cannot release a node that has only `join`."""


def test_an_empty_node_follows_the_table():
    for name, row in EMPTY_TABLE.items():
        assert [decide(opened(name, **peers)).action for peers in PEERS[: len(row)]] == row, name


def every_opened_start():
    identities = [None, *(new_identity(SETTINGS["new"], None, members) for members in (THREE, ALONE))]
    identities += [new_identity(SETTINGS["join"], contact, None) for contact in (MEMBER, hello("n2", b"d"))]
    choices = {
        "identity": identities,
        "contact": (None, MEMBER),
        "refusal": (None, Refusal(Cause.RIVAL, "")),
        **dict.fromkeys(("has_entries", "has_voted", "is_moving", "may_create_once"), (False, True)),
    }
    for name, peers, values in product(SETTINGS, PEERS, product(*choices.values())):
        facts = opened(name, **peers, **dict(zip(choices, values, strict=True)))
        if facts.identity or not (facts.has_entries or facts.has_voted or facts.refusal):
            yield facts


def test_every_start_keeps_the_invariants_and_ends():
    for facts in every_opened_start():
        decision, own = decide(facts), facts.settings
        if facts.has_entries:
            assert decision.action is (REFUSE if facts.refusal else RESUME), facts
        if decision.action is CREATE:
            is_released = facts.release and not facts.holders and MEMBER not in facts.answers.values()
            assert own.creates_cluster or facts.may_create_once or is_released, facts
            assert not any((facts.contact, facts.has_voted, facts.identity and facts.identity.joins)), facts
        if decision.action in (JOIN, CREATE):
            facts.identity, facts.refusal = new_identity(own, decision.contact, decision.members), None
            facts.contact = decision.contact
            assert decide(facts).action is RESUME, facts
        assert decision.action not in (WAIT, REFUSE) or decision.reason or decision.advice, facts


@pytest.mark.parametrize("given", [{"cluster": THREE}, RESTORING, RESTORING | {"initial_cluster_state": "existing"}])
def test_voters_is_refused_beside_settings_that_create_a_cluster(given):
    for contents in Contents:
        assert decide(Facts(settings=settings(**given, voters=3), contents=contents)).action is REFUSE


@pytest.mark.parametrize("name", ["join", "join, voters", "new"])
def test_a_directory_that_was_always_alone_does_not_lead_with_settings_that_name_others(name):
    identity = new_identity(SETTINGS["alone"], None, ALONE)
    assert decide(opened(name, identity=identity, has_entries=True, was_alone=True)).action is REFUSE


def test_an_empty_node_that_has_joined_with_voters_votes_for_no_empty_initial_member():
    own = SETTINGS["join, voters"]
    assert node_config(own, new_identity(own, MEMBER, None), MEMBER).member.never_creates


def test_of_the_addresses_of_a_name_the_latest_epoch_and_then_a_node_with_a_leader_is_joined():
    later = hello("n4", b"d", first_cluster_id=b"c", origin=MEMBER.origin, epoch=1)
    answers = {"a": hello("n2", has_leader=True), "b": later, "c": replace(later, node="n5", has_leader=True)}
    assert decide(opened("join", answers=answers)).contact.node == "n5"


def test_a_node_does_not_choose_between_two_clusters_of_one_name():
    assert decide(opened("join", answers={"a": MEMBER, "b": hello("n4", b"d")})).action is WAIT


def test_a_node_joins_only_the_group_to_which_it_is_referred():
    parent, child = hello("n2", is_sharded=True, referral=("n4:7101",)), hello("n4", b"d", is_sharded=True)
    for answers in ({"a": replace(parent, referral=(UNDECIDED,))}, {"a": parent, "b": hello("n3", is_sharded=True)}):
        assert decide(opened("join", answers=answers)).action is WAIT
    decision = decide(opened("join", answers={"a": parent, "n4:7101": child}))
    assert (decision.contact, decision.is_referred) == (child, True)
    assert decide(opened("join", answers={"a": parent}, is_moving=True)).contact == parent


@pytest.mark.parametrize(("given", "action"), [("production", JOIN), ("raftkv", JOIN), ("staging", REFUSE)])
def test_a_node_joins_only_the_cluster_that_its_settings_name(given, action):
    """The default name joins any. With a vote in another cluster, the node could stop it."""
    contact = hello("n2", cluster_name="production")
    assert (
        decide(Facts(settings=settings(join=NAME, cluster_name=given), is_open=True, contact=contact)).action is action
    )


def test_an_empty_node_changes_its_cluster_only_as_an_initial_member_or_for_a_later_epoch():
    initial, joiner = new_identity(SETTINGS["new"], None, THREE), new_identity(SETTINGS["join"], MEMBER, None)
    later, other = hello("n2", b"d", first_cluster_id=b"c", epoch=5), hello("n2", b"d")
    cases = (initial, other), (joiner, later), (joiner, other), (joiner, MEMBER)
    actions = [decide(opened("join", identity=identity, contact=contact)).action for identity, contact in cases]
    assert actions == [JOIN, JOIN, REFUSE, RESUME]


def test_an_empty_initial_member_joins_its_own_cluster_only_if_its_settings_expect_one():
    initial, joiner = new_identity(SETTINGS["new"], None, THREE), new_identity(SETTINGS["join"], MEMBER, None)
    cases = product((initial, joiner), ("new", "existing"))
    facts = [opened(name, identity=identity, contact=hello("n2", identity.cluster_id)) for identity, name in cases]
    assert [decide(one).action for one in facts] == [RESUME, JOIN, RESUME, RESUME]
