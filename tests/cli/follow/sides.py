"""A real Redis and a node in this process, between which a test runs the importer's steps one at a time."""

from contextlib import ExitStack, closing, contextmanager

from click.testing import CliRunner

import raftkv
from raftkv.admin.cluster import Admin
from raftkv.admin.redis_import.follow.advice import NAME
from raftkv.admin.redis_import.follow.follower import Follower
from raftkv.admin.redis_import.follow.live_source import open_live_source
from raftkv.admin.redis_import.follow.run import claim_cluster
from raftkv.admin.redis_import.source import parse_source_url
from raftkv.admin.transfer.report import ImportStopped
from raftkv.client.direct import DirectConnection
from raftkv.errors import ReplyError
from raftkv_cli.devcluster.processes import HOST, Ports
from raftkv_cli.main import main
from raftkv_cli.redis_import.console import TerminalConsole
from raftkv_cli.reporter import TerminalReporter
from tests.e2e.redis_data import contents, running_redis
from tests.waiting import DEADLINE_SECONDS


class Sides:
    """`source` and `target` are connections. While `following`, `live`, `claim` and `console` are the importer's."""

    def __init__(self, source, target):
        self.source, self.target = source, target
        self.url = f"redis://{source.address}"

    def restrict(self, *rules):
        """Let the importer log in as a user with `rules`."""
        self.source.call("ACL", "SETUSER", "mover", "reset", "on", ">secret", *rules)
        self.url = f"redis://mover:secret@{self.source.address}"

    def change(self, *lines):
        replies = self.source.pipeline([line.split() for line in lines])
        assert not [reply for reply in replies if isinstance(reply, ReplyError)]

    @contextmanager
    def following(self):
        """Yield a follower that has made its full pass."""
        settings, _ = parse_source_url(self.url, None, None, [None] * 3)
        reporter = TerminalReporter()
        with ExitStack() as stack:
            self.live = stack.enter_context(open_live_source(settings, DEADLINE_SECONDS, reporter))
            self.console = stack.enter_context(closing(TerminalConsole(as_json=False)))
            run_id = self.live.info()["run_id"]
            clients, self.claim = claim_cluster(stack, Admin(self.target.address, reporter), run_id, DEADLINE_SECONDS)
            follower = Follower(self.live, clients, self.claim, self.console, reporter)
            follower.copy_all()
            yield follower

    def copy_once(self):
        with self.following():
            pass

    def cut_over(self, follower):
        self.console.requests += 1
        return follower.follow()

    def run_import(self, *options):
        return CliRunner().invoke(main, ["import", "redis", self.url, "--server", self.target.address, *options])

    def assert_equal(self):
        assert contents(self.target) == contents(self.source)


def end_lease(sides):
    _, _, holders = sides.target.call("RAFTKV.LOCK.HOLDERS", NAME)
    for _, lease, _ in holders:
        sides.target.call("RAFTKV.LEASE.REVOKE", lease)


def refusal(step):
    """Return the message with which `step` refuses."""
    try:
        step()
    except ImportStopped as error:
        return str(error)
    raise AssertionError("it was not refused")


@contextmanager
def running_node(directory, ports=None):
    ports = ports or Ports.free(1)
    address = f"{HOST}:{ports.client[0]}"
    with (
        raftkv.Node(directory / "node", client=address, peer=f"{HOST}:{ports.peer[0]}"),
        DirectConnection(address, timeout_s=DEADLINE_SECONDS) as connection,
    ):
        connection.call("DEL", "nothing")  # the first write raises the machine version
        yield connection


@contextmanager
def running_sides(directory):
    with running_redis(directory) as source, running_node(directory) as target:
        yield Sides(source, target)
