"""A program that imports the server once, and forks a `raftkv` process for each request. `forked_nodes` is its client.

Requests and replies are lines of JSON on standard input and output. A child is reaped only on request, so its process
id stays valid until the client has seen its exit code.

Its optional argument is a Python file, whose `main` the children run instead.
"""

import gc
import json
import os
import runpy
import sys

from raftkv.server.process.signals import block_stop_signals
from raftkv_cli.__main__ import main


def import_server():
    """Import what `raftkv node` does, in the same way."""
    block_stop_signals()
    gc.disable()
    sys.modules["rich"] = None
    import structlog  # noqa: F401

    del sys.modules["rich"]
    import raftkv.server.process.main  # noqa: F401
    import raftkv_cli.commands.node
    import raftkv_cli.main  # noqa: F401

    gc.freeze()


def serve():
    """Answer requests until the input ends. In each child, return its request."""
    for line in sys.stdin:
        request = json.loads(line)
        if "poll" in request:
            pid, status = os.waitpid(request["poll"], os.WNOHANG)
            result = os.waitstatus_to_exitcode(status) if pid else None
        elif (result := os.fork()) == 0:
            return request
        os.write(1, json.dumps([request["number"], result]).encode() + b"\n")
    sys.exit()


def become(request, standard_input):
    """Give this child the session, streams, environment and arguments of a new process."""
    os.setsid()
    output = os.open(request["output"], os.O_WRONLY | os.O_APPEND)
    for source, target in (standard_input, 0), (output, 1), (output, 2):
        os.dup2(source, target)
    os.close(standard_input)
    os.close(output)
    os.chdir(request["directory"])
    os.environ.clear()
    os.environ.update(request["environment"])
    sys.argv[1:] = request["arguments"]


if __name__ == "__main__":
    import_server()
    program = runpy.run_path(sys.argv[1])["main"] if sys.argv[1:] else main
    reading, writing = os.pipe()  # the children's input ends with this process, and they stop
    forked = serve()
    os.close(writing)
    become(forked, reading)
    program()
