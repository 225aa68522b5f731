"""What the fork server runs: `raftkv`, after a first argument of JSON with its directory, variables and input file.

It also runs on the last release, so it imports nothing from the tests.
"""

import gc
import json
import os
import sys
from importlib import import_module

from raftkv.server.process.signals import unblock_stop_signals
from raftkv_cli.__main__ import main as raftkv_command
from raftkv_cli.main import COMMANDS


def main():
    context = json.loads(sys.argv.pop(1))
    os.chdir(context["directory"])
    os.environ.update(context["variables"])
    if context["input"]:
        os.dup2(os.open(context["input"], os.O_RDONLY), 0)
    if sys.argv[1] != "node":
        unblock_stop_signals()
    raftkv_command()


for module, *_ in COMMANDS.values():  # reading a settings file loads every command
    import_module(module)
gc.freeze()  # or each forked command would copy and collect all of this as it ends
