"""Finds the steps of a running command, from what it sends and from the files that it uploads, renames or deletes.

A request is three steps: before it is sent, just after that, and when the command next asks for something. Requests that
only read are no steps, and neither are repetitions. A request that this module does not know counts as a change.
"""

import os
import re
from contextlib import contextmanager

from raftkv.backup.stores.location import LocalDirectory
from raftkv.codec.handshake import BOOTSTRAP
from raftkv.server.operations import operator_client
from tests.server_sim.world import tcp
from tests.server_sim.world.scheduler import current_process

_READS = re.compile(
    r"(AUTH|HELLO|PING|SELECT|CLIENT|CLUSTER|COMMAND|ROLE|INFO|TYPE|EXISTS|GET|SCAN|DBSIZE|RAFTKV\.(STATUS|SHARDS|REVISIONS))\b"
    r"|RAFTKV\.SHARD (STATE|CHECK|NODE|USAGE|CLIENTS)|Describe|Read|Check"
)


def _is_temporary(path, directory):
    """Return whether `path`, which may be relative to the descriptor `directory`, is part of a `temporary_store`."""
    parent = "" if directory is None else os.readlink(f"/proc/self/fd/{directory}")
    return bool(re.search(r"/raftkv-\w{8}(/|$)", os.path.join(parent, path)))


class Steps:
    """Calls `strike` in the step `number` of `command`, with the endpoint of the request, or with None for a file.

    Attributes:
        taken: A description of each step so far.
    """

    def __init__(self, command, number, strike):
        self._command, self._number, self._strike = command, number, strike
        self.taken, self._awaited, self._operator_request = [], "", ""
        self._releasing = set()
        """The connections of `raftkv bootstrap` that have yet to prove the secret, which releases the node."""
        self._watch_requests()
        for name in ("replace", "rename", "unlink", "remove", "rmdir"):
            self._watch_files(name)
        self._watch_uploads()

    def _take(self, step, endpoint=None):
        if step not in self.taken:
            self.taken.append(step)
            if len(self.taken) == self._number:
                self._strike(endpoint)

    def _is_current(self):
        return self._command.is_alive and current_process() is self._command

    def _watch_requests(self):
        send, encode = tcp.Endpoint.send, operator_client.encode_operator_message

        def noted(request):
            if self._is_current():
                self._operator_request = type(request).__name__
            return encode(request)

        def watched(endpoint, packet):
            if not (packet and endpoint.process is self._command and self._is_current()):
                send(endpoint, packet)
            elif request := self._change_in(packet, endpoint):
                self._take(f"before {request}", endpoint)
                send(endpoint, packet)
                self._awaited = request
                self._take(f"after sending {request}", endpoint)
            else:
                if self._awaited:
                    self._take(f"after {self._awaited}", endpoint)
                send(endpoint, packet)

        tcp.Endpoint.send, operator_client.encode_operator_message = watched, noted

    def _change_in(self, packet, endpoint):
        """Return the request in `packet` and its destination, if it may change something."""
        request, self._operator_request = self._operator_request, ""
        if packet.startswith(b"*"):
            request = b" ".join(word[:20] for word in packet.split(b"\r\n")[2:7:2]).decode(errors="replace")
        elif BOOTSTRAP.encode() in packet:
            self._releasing.add(endpoint)
        elif endpoint in self._releasing:
            self._releasing.remove(endpoint)
            request = "the release"
        return f"{request} to {endpoint.remote[0]}" if request and not _READS.match(request) else ""

    def _watch_uploads(self):
        """A new file of a backup is three steps: before it exists, while it is empty, and once it is durable."""
        create = LocalDirectory._new_file

        @contextmanager
        def watched(directory, name):
            take = self._take if self._is_current() else lambda step: None
            take(f"before creating {name}")
            with create(directory, name) as file:
                take(f"before writing {name}")
                yield file
            take(f"after writing {name}")

        LocalDirectory._new_file = watched

    def _watch_files(self, name):
        change = getattr(os, name)

        def watched(path, *arguments, **options):
            if self._is_current() and not _is_temporary(path, options.get("dir_fd")):
                self._take(f"before {name} {os.path.basename(path)}")
            return change(path, *arguments, **options)

        setattr(os, name, watched)
