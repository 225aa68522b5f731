"""How long the backup commands wait for an S3 store that fails, and what they say meanwhile."""

import pytest
from click.testing import CliRunner

from raftkv.backup.stores.location import locate
from raftkv.backup.stores.transfers import RETRY_S
from raftkv_bench.systems.s3_server import _error
from raftkv_cli.main import main
from tests.backup.continuous.model import Cluster
from tests.backup.s3_server import pausing_clock
from tests.backup.samples import backed_up, filled

pytestmark = pytest.mark.long

URL = "s3://backups/app"
WARNING = "is being repeated"
UNAVAILABLE = _error(503, "ServiceUnavailable")
COMMANDS = {
    "verify": [],
    "restore": ["--data-dir", "data", "--name", "r1", "--peer", "127.0.0.1:1"],
    "export": [],
    "list": [],
    "rollback": ["--at", "1h", "--yes"],
    "create": ["--server", "127.0.0.1:1"],
}


@pytest.fixture
def clock(s3, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("AWS_MAX_ATTEMPTS", "1")
    monkeypatch.setattr("raftkv.backup.stores.s3_requests._FIRST_PAUSE_S", 1.0)
    monkeypatch.setattr("raftkv_cli.config.backup_location.time", clock := pausing_clock(monkeypatch))
    return clock


def invoke(command):
    return CliRunner().invoke(main, ["backup", command, URL, *COMMANDS[command]])


def refuse(s3, reply_to):
    """`reply_to` gets a request's key, which is empty for a listing. It returns an error, or a false value."""
    execute = s3.execute
    s3.execute = lambda method, key, *rest: reply_to(key) or execute(method, key, *rest)


def fill(kind):
    if kind == "continuous":
        cluster = Cluster()
        cluster.bucket.root = locate(URL)
        cluster.back_up()
        cluster.segments(1)
    else:
        backed_up(f"{URL}/home" if kind == "groups" else URL, filled().store)
    if kind == "groups":
        backed_up(f"{URL}/g00000001", filled().store)


@pytest.mark.parametrize("command", COMMANDS)
def test_a_command_waits_only_once_and_says_why(s3, clock, command):
    refuse(s3, lambda key: UNAVAILABLE)
    result = invoke(command)
    assert (result.exit_code, result.stdout, result.stderr.count(WARNING)) == (1, "", 1)
    assert result.stderr.count("ServiceUnavailable") == 2
    assert clock.slept_s == pytest.approx(RETRY_S, abs=0.5)


@pytest.mark.parametrize(
    ("kind", "failing", "exit_code"),
    [("single", "listings", 0), ("groups", "reads", 1), ("continuous", "listings", 1), ("continuous", "reads", 1)],
)
def test_failures_of_one_kind_of_request_share_the_limit(s3, clock, kind, failing, exit_code):
    fill(kind)
    refuse(s3, lambda key: bool(key) == (failing == "reads") and UNAVAILABLE)
    result = invoke("verify")
    assert result.exit_code == exit_code
    assert "ServiceUnavailable" in result.stderr.splitlines()[-1]
    assert clock.slept_s == pytest.approx(RETRY_S, abs=0.5)


@pytest.mark.parametrize("kind", ["single", "continuous"])
@pytest.mark.parametrize(("outage_s", "warnings"), [(1, 0), (RETRY_S - 5, 1)])
def test_a_command_outlasts_a_shorter_outage(s3, clock, kind, outage_s, warnings):
    fill(kind)
    refuse(s3, lambda key: clock.slept_s < outage_s and UNAVAILABLE)
    result = invoke("verify")
    assert (result.exit_code, result.stderr.count(WARNING)) == (0, warnings)


def test_a_rollback_that_fails_after_its_commit_says_how_to_check_it(s3, clock):
    """The manifest is the commit. The store fails once it has that."""
    fill("continuous")
    before = set(s3.objects)
    refuse(s3, lambda key: any(name.endswith("manifest.json") for name in set(s3.objects) - before) and UNAVAILABLE)
    result = CliRunner().invoke(main, ["backup", "rollback", URL, "--at", "1", "--yes"])
    assert (result.exit_code, "raftkv backup list" in result.stderr.splitlines()[-1]) == (3, True)


def test_each_outage_has_the_whole_limit(s3, clock):
    fill("single")
    began_s = {}
    refuse(s3, lambda key: clock.slept_s < began_s.setdefault(key, clock.slept_s) + RETRY_S - 5 and UNAVAILABLE)
    assert invoke("verify").exit_code == 0
    assert clock.slept_s > 2 * RETRY_S


def test_a_denied_listing_leaves_the_retries_to_the_reads(s3, clock):
    fill("single")
    refuse(s3, lambda key: (clock.slept_s < RETRY_S - 5 and UNAVAILABLE) if key else _error(403, "AccessDenied"))
    assert invoke("verify").exit_code == 0


def test_a_moment_needs_the_listing_and_reports_its_denial(s3, clock):
    fill("single")
    refuse(s3, lambda key: not key and _error(403, "AccessDenied"))
    result = CliRunner().invoke(main, ["backup", "verify", URL, "--at", "1"])
    assert (result.exit_code, "AccessDenied" in result.output) == (1, True)
