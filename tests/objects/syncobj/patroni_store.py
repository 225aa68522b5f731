"""Patroni's Raft store with only its import changed. Each line of input names a method to call, in JSON."""

import importlib.util
import json
import re
import sys
from operator import attrgetter
from pathlib import Path
from types import SimpleNamespace


def load(copy, every_import):
    """Import a `copy` of `patroni.dcs.raft` with its first import of pysyncobj changed, or all of them."""
    source = Path(importlib.util.find_spec("patroni.dcs.raft").origin).read_text()
    copy.write_text(
        re.sub(r"(?m)^from pysyncobj\b", "from raftkv.objects.syncobj", source, count=0 if every_import else 1)
    )
    spec = importlib.util.spec_from_file_location("patroni.dcs.raft", copy)
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


def main(imports, directory, own, *others):
    """Start a store as Patroni does, and print the result of each call as JSON."""
    from patroni.postgresql.mpp import get_mpp

    raft = load(Path(directory, f"raft_{own.rpartition(':')[2]}.py"), imports == "every")
    config = {"scope": "test", "name": own, "ttl": 30, "retry_timeout": 20, "password": "a test password"}
    dcs = raft.Raft(config | {"self_addr": own, "partner_addrs": others, "data_dir": directory}, get_mpp({}))
    store = dcs._sync_obj
    at_start = store.get("/", recursive=True)
    methods = SimpleNamespace(
        dcs=dcs,
        store=store,
        data=lambda: store.get("/", recursive=True),
        data_at_start=lambda: at_start,
        members=lambda: raft.SyncObjUtility(others, store.conf).getMembers(),
    )
    for line in sys.stdin:
        name, *arguments = json.loads(line)
        sys.stdout.write(json.dumps(attrgetter(name)(methods)(*arguments)) + "\n")
        sys.stdout.flush()
    store.destroy()


if __name__ == "__main__":
    main(*sys.argv[1:])
