"""`raftkv doctor` names the voters whose backups go elsewhere, or have another passphrase."""

import json

import pytest
from click.testing import CliRunner
from msgspec.structs import replace

from raftkv.admin.diagnosis.backup_settings import differences_between
from raftkv.admin.diagnosis.checks import CHECKS
from raftkv.admin.diagnosis.doctor import _gaps
from raftkv.admin.diagnosis.survey import Survey
from raftkv.codec.status import BackupLogReport, ClusterStatus, NodeReport, NodeStatus
from raftkv_cli.main import main
from tests.e2e.cluster import Cluster


def survey(locations=("a", "a", "a"), passphrases=(), standbys=()):
    """Each letter of a location is a hash, and None stands for a node without backups."""
    reports = {
        f"n{number}": NodeReport(name=f"n{number}", backup_interval_ms=1000, backup_location_hashes=list(hashes))
        if hashes is not None
        else NodeReport(name=f"n{number}")
        for number, hashes in enumerate(locations, 1)
    }
    nodes = [NodeStatus(name, "follower", membership="standby" if name in standbys else "voter") for name in reports]
    keys = dict(zip(reports, passphrases, strict=False))
    return Survey(ClusterStatus("c", "n1", 1, nodes), reports=reports, passphrase_hashes=keys)


@pytest.mark.parametrize(
    ("surveyed", "problems"),
    [
        pytest.param(survey(), [], id="equal"),
        pytest.param(survey(["b", "a", "a"]), ["n1 has another backup_to than n2, n3"], id="the leader differs"),
        pytest.param(survey(["a", "b", "c"]), ["n2 has another backup_to", "n3 has another"], id="all differ"),
        pytest.param(survey(["a", "b", "ab"]), [], id="rotation of the secret"),
        pytest.param(survey(["a", "a", None]), ["leads: n3"], id="no location"),
        pytest.param(survey(["a", "a", "b"], standbys=["n3"]), [], id="standby"),
        pytest.param(survey(passphrases=["", "", ""]), [], id="no encryption"),
        pytest.param(survey(passphrases=["k", "k"]), [], id="unknown passphrase"),
        pytest.param(survey(passphrases=["", "", "k"]), ["n1 has no backup_key_file", "n2 has no"], id="no passphrase"),
        pytest.param(survey(passphrases=["k", "old", "k"]), ["of n2 has another passphrase"], id="old passphrase"),
    ],
)
def test_each_voter_that_differs_is_named_in_a_warning(surveyed, problems):
    for finding, problem in zip(CHECKS["backups"](surveyed), problems, strict=True):
        assert (finding.severity, problem in finding.problem) == ("warning", True), finding


def test_a_group_with_a_location_of_its_own_is_named():
    groups = {"home": survey(), "g1": survey(["b"]), "g2": survey(["a"]), "without": survey([None])}
    [(problem, _)] = differences_between(groups)
    assert problem.startswith("group g1 (n1) has another backup_to than g2, home")


def test_a_voter_that_cannot_be_asked_is_named_in_a_note():
    surveyed = survey()
    assert _gaps([surveyed]) == []
    del surveyed.reports["n3"]
    [gap] = _gaps([surveyed])
    assert "n3" in gap
    assert _gaps([replace(surveyed, unanswered={"n3": "it is down"})]) == []
    surveyed.status.nodes[2] = NodeStatus("n3", "unreachable", membership="voter")
    assert _gaps([surveyed]) == []


def test_a_fork_is_an_error_with_a_way_out():
    surveyed = survey(["a"])
    report = replace(surveyed.reports["n1"], backup_log=BackupLogReport(1000, problem="2 clusters", forked=True))
    [finding] = CHECKS["backups"](replace(surveyed, reports={"n1": report}))
    assert (finding.severity, "raftkv backup prune" in finding.next_step) == ("error", True)


@pytest.mark.long
def test_real_voters_are_compared_as_far_as_the_user_may(tmp_path):
    (tmp_path / "key").write_text("a passphrase of enough bytes")
    (tmp_path / "link").symlink_to("current")
    (tmp_path / "current").mkdir()
    key = "--backup-key-file", str(tmp_path / "key")
    options = [("--backup-to", f"{tmp_path}/{name}") for name in ("current", "link/", "former")]
    cluster = Cluster(tmp_path)
    cluster.nodes.specs = [
        replace(spec, extra=own if spec.name == "n3" else own + key)
        for spec, own in zip(cluster.nodes.specs, options, strict=True)
    ]

    def doctor(server):
        result = CliRunner().invoke(main, ["doctor", "--json", "--timeout", "30", "--server", server])
        findings = [one["problem"] for one in json.loads(result.stdout)["findings"] if one["check"] == "backups"]
        return [problem.partition(",")[0] for problem in findings], result.stderr

    with cluster:
        cluster.wait_until_settled()
        assert doctor(cluster.address("n1")) == (["n3 has another backup_to than n1", "n3 has no backup_key_file"], "")
        assert "current" not in repr(cluster.status("n1"))

        cluster.redis("n1").execute_command("ACL", "SETUSER", "monitor", "on", ">word", "+raftkv.status")
        cluster.wait_until_equal()
        problems, note = doctor(f"raftkv://monitor:word@{cluster.address('n1')}")
        assert (problems, "+raftkv.shard" in note) == (["n3 has another backup_to than n1"], True)
