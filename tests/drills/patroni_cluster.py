"""Three Patroni members with PostgreSQL. Their ports are fixed, so they need a network namespace."""

import json
import os
import signal
import sys
from contextlib import closing, suppress
from pathlib import Path
from urllib.request import urlopen

import psycopg2

from raftkv.net.loopback import HOST
from tests.drills.process import Process
from tests.waiting import DEADLINE_SECONDS, run_program, wait_until

RAFT, REST, POSTGRES = 2222, 8008, 5432
OPEN_PORTS = [first + number for first in (RAFT, REST, POSTGRES) for number in range(3)]
COMMANDS = Path(sys.executable).parent
LAUNCHER = [sys.executable, "-m", "raftkv.objects.syncobj"]
TTL_SECONDS = 30


class Member:
    def __init__(self, cluster, number):
        self.cluster, self.number, self.name = cluster, number, f"pg{number}"
        self.address = f"{HOST}:{RAFT + number}"
        self.home = cluster.directory / self.name
        self.home.mkdir()
        self.config = self.home / "patroni.yml"
        self.files = self.home / "raft" / self.address
        self.data_dir = Path(f"{self.files}.journal.raftkv")

    def start(self, program="patroni", *, alone=False, **variables):
        partners = [] if alone else [one.address for one in self.cluster.others(self)]
        self.config.write_text(json.dumps(self._settings(partners)))
        command = [*self.cluster.launcher, COMMANDS / program, self.config]
        self.process = Process(command, self.home / "patroni.log", is_server=True, env=os.environ | variables)

    def _settings(self, partners):
        rest, postgres = (f"{HOST}:{first + self.number}" for first in (REST, POSTGRES))
        return {
            "scope": "drill",
            "name": self.name,
            "restapi": {"listen": rest, "connect_address": rest},
            "raft": {
                "data_dir": str(self.files.parent),
                "self_addr": self.address,
                "partner_addrs": partners,
                "password": self.cluster.password,
            },
            "bootstrap": {
                "dcs": {"ttl": TTL_SECONDS, "loop_wait": 2, "postgresql": {"use_pg_rewind": True}},
                "initdb": ["data-checksums", "no-sync"],
            },
            "postgresql": {
                "listen": postgres,
                "connect_address": postgres,
                "data_dir": str(self.home / "data"),
                "pgpass": str(self.home / "pgpass"),
                "authentication": {"superuser": {"username": "postgres"}, "replication": {"username": "replicator"}},
                "parameters": {"unix_socket_directories": "", "fsync": "off"},
                "basebackup": ["no-sync", {"checkpoint": "fast"}],
            },
            "watchdog": {"mode": "off"},
        }

    def crash(self):
        """End Patroni and PostgreSQL at once."""
        self.process.crash()
        os.kill(self.postmaster(), signal.SIGQUIT)

    def postmaster(self):
        return int((self.home / "data/postmaster.pid").read_text().split()[0])

    def get(self, path):
        """Return the reply of Patroni's REST API, or {} unless it is a success."""
        with (
            suppress(OSError),
            urlopen(f"http://{HOST}:{REST + self.number}/{path}", timeout=DEADLINE_SECONDS) as reply,
        ):
            return json.load(reply)
        return {}

    def sql(self, statement):
        """Return the first value of the result, or None after an error."""
        with suppress(psycopg2.Error):
            connection = psycopg2.connect(host=HOST, port=POSTGRES + self.number, user="postgres")
            with closing(connection), connection, connection.cursor() as cursor:
                cursor.execute(statement)
                return cursor.fetchone()[0]
        return None

    def patronictl(self, *arguments):
        return run_program([*self.cluster.launcher, COMMANDS / "patronictl", "-c", self.config, *arguments]).stdout

    def admin(self, *arguments):
        command = [COMMANDS / "syncobj_admin", "-conn", self.address, "-pass", self.cluster.password, *arguments]
        return run_program(command).stdout

    def wait_for_status(self, *lines):
        wait_until(f"{self.name} to report {lines}", lambda: set(lines) <= set(self.admin("-status").splitlines()))

    def wait_for_log(self, text):
        wait_until(f"{self.name} to log {text}", lambda: text in self.process.output())


class PatroniCluster:
    """It runs on PySyncObj until `launcher` is set."""

    def __init__(self, directory):
        self.directory, self.launcher, self.password = directory, [], "the first password"
        self.members = [Member(self, number) for number in range(3)]
        self.rows = 0

    def others(self, member):
        return [one for one in self.members if one is not member]

    def primary(self):
        def found():
            return next((one for one in self.members if one.get("primary")), None)

        return wait_until("a primary", found, TTL_SECONDS + DEADLINE_SECONDS)

    def check_replication(self, members):
        """Write a row, and wait until `members` are healthy and have all rows."""
        self.rows += 1
        insert = f"CREATE TABLE IF NOT EXISTS steps (n int); INSERT INTO steps VALUES ({self.rows}) RETURNING n"
        wait_until("a write", lambda: self.primary().sql(insert))

        def has_all(member):
            member.process.check_running()
            return member.get("health") and member.sql("SELECT count(DISTINCT n) FROM steps") == self.rows

        wait_until("each member to have all rows", lambda: all(map(has_all, members)), 2 * DEADLINE_SECONDS)
