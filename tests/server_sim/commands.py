"""Runs the real command line, as a simulated process on the operator's machine."""

import contextlib
import io
import shlex

from raftkv_cli.main import main
from tests.server_sim import log
from tests.server_sim.world import tcp
from tests.server_sim.world.scheduler import Fiber, Process


def run(fleet, *words, timeout_s):
    """Run `raftkv WORDS` and return its exit code, or kill it after `timeout_s` and return None.

    If its error advises the setting "existing", the operator follows that advice.
    """
    words = [str(word) for word in words]
    process, output, codes = Process("command", fleet.own_machine), io.StringIO(), []

    def work():
        try:
            main(words, "raftkv")
        except SystemExit as end:
            codes.append(end.code or 0)

    log.note("operator", f"raftkv {shlex.join(words)}")
    Fiber(process, work)
    try:
        with contextlib.redirect_stdout(output), contextlib.redirect_stderr(output):
            fleet.wait(lambda: codes, timeout_s)
    finally:
        process.is_alive = False
        tcp.end_process(process, closes=True)
    code = codes[0] if codes else None
    log.note("operator", f"  exit code {code}: {' '.join(output.getvalue().split())[:300]}")
    if code:
        fleet.forbid_creation_as_told(output.getvalue())
    return code
