"""What `raftkv recover` decides from the answers of the nodes and the backups."""

from contextlib import nullcontext

import pytest
from msgspec.structs import replace

from raftkv.admin.recovery import decision
from raftkv.admin.recovery.decision import Backup, Survey
from raftkv.admin.recovery.findings import findings_of
from raftkv.codec.operator_requests import Description
from raftkv.codec.recovery import BackupChoice, Holding, Reach, Recovery
from raftkv.errors import InvalidRequest, Unavailable
from raftkv.raft.types import Configuration, Member

ID, NEXT_ID, UNIQUE_ID = b"c" * 16, b"n" * 16, b"f" * 16
RECOVERY = Recovery(NEXT_ID, 9, 1_000, "n1", {"n1": "a:1", "n2": "b:1"})
BEGUN = replace(RECOVERY, has_begun=True)


def voters(count, **more):
    members = tuple(Member(f"n{number}", number) for number in range(1, count + 1))
    return Configuration(members, tuple(one.id for one in members), **more)


def data(term=1, index=5, epoch=0, unique_id=UNIQUE_ID):
    return Holding(NEXT_ID if epoch else ID, ID, unique_id, Reach(epoch, term, index))


def node(name, holding=None, count=3, **changes):
    if holding is None:
        return Description(name, **changes)
    return replace(Description(name, holding.cluster_id, holding, int(name[1:]), voters(count), True), **changes)


def survey(*nodes, silent=()):
    return Survey({one.name: one for one in nodes}, dict.fromkeys(silent, "no answer"))


def backup(holding):
    return Backup("n2", BackupChoice("/backups"), holding)


SURVIVOR = survey(node("n1", data()), node("n2"), node("n3"))


def test_a_leader_forbids_a_recovery():
    decision.check_nodes(SURVIVOR, ())
    with pytest.raises(Unavailable):
        decision.check_nodes(survey(node("n1", data()), node("n2", leader="n3"), silent=["n3"]), ["n3"])


def test_a_majority_with_data_forbids_a_recovery():
    with pytest.raises(Unavailable):
        decision.check_nodes(survey(node("n1", data()), node("n2", data(index=2)), node("n3")), ())


@pytest.mark.parametrize("change", [{"can_vote": False}, {"incarnation": 77}])
def test_a_node_that_cannot_vote_makes_no_majority(change):
    decision.check_nodes(survey(node("n1", data()), node("n2", data(index=2), **change), node("n3")), ())


def test_silent_voters_must_be_declared_lost_unless_they_are_a_minority():
    decision.check_nodes(survey(node("n1", data()), node("n2"), silent=["n3"]), ())
    for silent, count in ((["n2", "n3"], 3), (["n2"], 2)):
        found = survey(node("n1", data(), count), silent=silent)
        with pytest.raises(Unavailable, match=f"--lost {','.join(silent)}"):
            decision.check_nodes(found, silent[1:])
        decision.check_nodes(found, silent)


def test_either_side_of_a_change_may_be_the_silent_majority():
    changing = replace(voters(5), voters=("n1", "n2", "n3"), outgoing=("n3", "n4", "n5"))
    found = survey(node("n1", data(), configuration=changing), node("n2"), node("n3"), silent=["n4", "n5"])
    with pytest.raises(Unavailable, match="--lost n4,n5"):
        decision.check_nodes(found, ())


def test_among_empty_nodes_the_listed_ones_count_as_voters():
    with pytest.raises(Unavailable, match="--lost n2,n3"):
        decision.check_nodes(survey(node("n1"), silent=["n2", "n3"]), ())


def test_the_silent_first_node_of_an_earlier_attempt_may_have_begun():
    found = survey(node("n2", data(), is_held=True, recovery=RECOVERY), node("n3"), silent=["n1"])
    with pytest.raises(Unavailable, match="--lost n1"):
        decision.check_nodes(found, ())
    with pytest.raises(Unavailable, match="--lost n1"):
        decision.release_order(found, RECOVERY, ())


def test_no_node_is_taken_from_an_attempt_whose_first_node_answers():
    """That node may have recorded the plan just after its answer."""
    with pytest.raises(Unavailable, match="--cancel"):
        decision.check_nodes(survey(node("n1", data()), node("n2", is_held=True, recovery=RECOVERY), node("n3")), ())


def test_the_first_node_of_an_attempt_is_released_before_the_others():
    earlier = replace(RECOVERY, first="n3")
    found = survey(*(node(name, is_held=True, recovery=earlier) for name in ("n1", "n2", "n3")))
    assert decision.release_order(found, earlier, ()) == ["n3", "n1", "n2"]


def test_a_recovery_that_has_begun_is_not_cancelled():
    found = survey(node("n1", data(epoch=9)), node("n2", is_held=True, recovery=RECOVERY))
    with pytest.raises(InvalidRequest):
        decision.release_order(found, RECOVERY, ())


def test_the_data_of_two_clusters_is_not_compared():
    stranger = data(index=99, unique_id=b"x" * 16)
    with pytest.raises(InvalidRequest):
        decision.check_nodes(survey(node("n1", data(), 5), node("n2", stranger, 5), node("n3")), ())
    with pytest.raises(InvalidRequest):
        decision.choose(SURVIVOR, [backup(stranger)])


def test_an_embedded_node_needs_the_offline_command():
    with pytest.raises(InvalidRequest, match="--data-dir"):
        decision.check_nodes(survey(node("n1", data(), is_server=False), node("n2"), node("n3")), ())


def test_the_epoch_counts_before_the_term_and_the_term_before_the_index():
    long, later_term, later_epoch = node("n1", data(1, 90)), node("n2", data(2, 6)), node("n3", data(1, 3, epoch=9))
    assert decision.choose(survey(long, later_term), []).first == "n2"
    assert decision.choose(survey(long, later_term, later_epoch), []).first == "n3"


def test_the_backup_is_used_exactly_if_it_is_ahead_or_insisted_on():
    def uses(holding, **options):
        return decision.choose(SURVIVOR, [backup(holding)], **options).uses_backup

    assert [uses(data(index=4)), uses(data(index=5)), uses(data(index=6)), uses(data(2, 4))] == [
        False,
        False,
        True,
        True,
    ]
    assert uses(data(index=4), insists_on_backup=True)


def test_unusable_data_is_shown_and_not_chosen():
    found = survey(node("n1", data(index=9), flaw="has no usable state"), node("n2", data()), silent=["n3"])
    findings = findings_of(found, decision.choose(found, []), "")
    assert findings.first == "n2"
    assert [(one.state, one.index) for one in findings.found] == [("unusable", 9), ("data", 5), ("silent", None)]
    assert "4 entries more than n2" in findings.found[0].detail


def test_empty_nodes_without_a_backup_are_not_recovered():
    with pytest.raises(InvalidRequest):
        decision.choose(survey(node("n1"), node("n2")), [])


def test_only_the_same_command_finishes_a_recent_recovery():
    first = node("n1", data(epoch=9), 1, leader="n1", recovery=replace(BEGUN, asked="a restore"))
    held, late_ms = node("n2", data(), is_held=True, recovery=RECOVERY), 1_000 + decision.RESUMES_FOR_MS
    assert decision.unfinished(survey(first), "a restore", 2_000) == decision.unfinished(survey(first), "", 2_000)
    assert decision.unfinished(survey(first, held), "", late_ms) == first.recovery
    assert decision.unfinished(survey(first, held), "another restore", 2_000) is None
    assert decision.unfinished(survey(first), "", late_ms) is None
    assert decision.unfinished(survey(replace(first, waits_for="n2")), "", late_ms) == first.recovery
    assert decision.unfinished(survey(replace(first, is_finished=True)), "", 2_000) is None


def test_finishing_gives_up_only_data_that_an_operator_has_held():
    assert decision.may_join(node("n2", data(), is_held=True), BEGUN)
    assert decision.may_join(node("n2"), BEGUN)
    assert not decision.may_join(node("n2", data()), BEGUN)
    assert not decision.may_join(node("n2", data(epoch=9), is_held=True), BEGUN)


@pytest.mark.parametrize(
    ("kept", "outgoing", "dispensable"), [(3, (), {"n4"}), (0, (), set()), (4, (), set()), (3, ("n4",), set())]
)
def test_only_learners_beside_all_the_kept_voters_are_dispensable(kept, outgoing, dispensable):
    configuration = voters(3, learners=("n4", "n5"), standbys=("n5",), outgoing=outgoing)
    assert node("n1", data(), configuration=configuration, kept_voters=kept).dispensable == dispensable


def service(*nodes, silent=(), listed=(), unknown=()):
    found = survey(*(replace(one, kept_voters=3) for one in nodes), silent=silent)
    return Survey(found.answers, found.silent, {*found.answers, *listed}, dict.fromkeys(unknown, "no answer"))


def test_only_members_that_the_name_of_a_service_omits_are_gone():
    nodes = node("n1", data()), node("n4")
    assert service(*nodes, silent=["n2", "n3"]).gone == {"n2", "n3"}
    assert service(*nodes, silent=["n2", "n3"], listed=["n2"]).gone == {"n3"}
    assert service(*nodes).gone == {"n2", "n3"}, "new instances have their addresses"
    assert Survey(survey(*nodes).answers, {"n2": "no answer"}, ["n1", "n4"]).gone == set(), "the nodes lack voters"


def test_a_silent_member_that_the_name_lists_is_awaited_although_it_is_a_minority():
    """It may have the only copy of a write that it has acknowledged together with a member that is now empty."""
    found = service(node("n1", data()), node("n2"), silent=["n3"], listed=["n3"])
    with pytest.raises(Unavailable, match="n3"):
        decision.check_nodes(found, ())
    decision.check_nodes(found, ["n3"])


def test_a_survivor_that_does_not_report_its_voters_needs_the_names_of_the_lost():
    nodes = service(node("n4"), node("n5"), silent=["n2", "n3"])
    found = Survey({**nodes.answers, "n1": node("n1", data())}, nodes.silent, {*nodes.listed, "n1"})
    with pytest.raises(Unavailable, match="--lost n2,n3"):
        decision.check_nodes(found, found.gone)


def test_a_silent_address_of_a_service_forbids_a_recovery():
    nodes = node("n4"), node("n5"), node("n6")
    decision.check_nodes(service(*nodes), ())
    with pytest.raises(Unavailable):
        decision.check_nodes(service(*nodes, unknown=["10.0.0.1:7101"]), ())


@pytest.mark.parametrize(
    ("source", "uses_backup", "is_allowed"),
    [
        (data(), False, True),
        (data(index=6), False, True),
        (data(term=2, index=6), True, True),
        (data(index=4), True, False),
        (data(term=2, index=6), False, False),
        (data(epoch=9), True, False),
    ],
)
def test_a_source_must_contain_what_a_program_has_read(source, uses_backup, is_allowed):
    found = survey(node("n1", data(), is_server=False, is_in_use=True), node("n2"), node("n3"))
    decision.check_nodes(found, ())
    with nullcontext() if is_allowed else pytest.raises(InvalidRequest):
        decision.check_programs(found, decision.Choice("n2", source, None, uses_backup))
