"""A PySyncObj program for release 0.9.0 and later: `python -m tests.compat.syncobj_app JOURNAL NAME MEMBERS_AS_JSON`.

It is a read-only node unless NAME is a member. Until standard input ends, it counts, and prints the acknowledged counts.
"""

import json
import logging
import sys
import threading

from raftkv.objects.syncobj import SyncObj, SyncObjConf, SyncObjException, replicated
from tests.compat.nodes import DEADLINE_S, wait_until
from tests.compat.programs import PASSWORD
from tests.compat.release import MACHINE_VERSIONS

_PAUSE_S = 0.05


class Counts(SyncObj):
    """One counter for each program."""

    def __init__(self, journal, address, partners):
        conf = SyncObjConf(
            journalFile=journal if address else None,
            password=PASSWORD,
            dynamicMembershipChange=True,
            maxMachineVersion=max(MACHINE_VERSIONS.values()),
        )
        super().__init__(address, partners, conf)
        self.counts = {}

    @replicated
    def add(self, name):
        """Count one more for `name`."""
        self.counts[name] = self.counts.get(name, 0) + 1


def main(journal, name, members):
    """Print one line of JSON for each call. Any error ends the program."""
    logging.basicConfig()
    ended = threading.Event()
    threading.Thread(target=lambda: (sys.stdin.read(), ended.set()), daemon=True).start()
    partners = json.loads(members)
    counts = Counts(journal, partners.pop(name, None), list(partners.values()))
    wait_until("the object", counts.isReady)
    counts.forceLogCompaction()
    while not ended.wait(_PAUSE_S):
        try:
            counts.add(name, sync=True, timeout=DEADLINE_S)
        except SyncObjException as error:
            if "was applied" not in str(error.__cause__):  # another program's snapshot can overtake the result
                raise
        sys.stdout.write(json.dumps({"calls": counts.counts[name]}) + "\n")
        sys.stdout.flush()
    counts.destroy_synchronous()


if __name__ == "__main__":
    main(*sys.argv[1:])
