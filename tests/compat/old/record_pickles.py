"""Records the pickles of every kind of object that a release from 0.2.0 on can pickle."""

import json
import pickle
import sys
from pathlib import Path

import raftkv
import raftkv.aio
import raftkv.fs
from tests.compat.recordings import PICKLED_ADDRESS

URL = f"raftkv://{PICKLED_ADDRESS}"
COLLECTIONS = ("ReplicatedDict", "ReplicatedList", "ReplicatedSet", "ReplicatedQueue", "ReplicatedCounter")


def batch():
    changes = raftkv.ReplicatedDict(URL, "batch").batch()
    changes["a"] = 1
    return changes


MAKERS = {
    **{name: lambda name=name: getattr(raftkv, name)(URL, name) for name in COLLECTIONS},
    **{f"aio.{name}": lambda name=name: getattr(raftkv.aio, name)(URL, name) for name in COLLECTIONS},
    "batch": batch,
    "Lock": lambda: raftkv.Lock(URL, "lock"),
    "Semaphore": lambda: raftkv.Semaphore(URL, "semaphore", 2),
    "Election": lambda: raftkv.Election(URL, "election"),
    "Registry": lambda: raftkv.Registry(URL),
    "file system": lambda: raftkv.fs.FileSystem(URL),
    "error": lambda: raftkv.ReplyError("WRONGTYPE no"),
}
if raftkv.__version__ == "0.2.0":
    MAKERS = {kind: MAKERS[kind] for kind in ("Registry", "error")}

if __name__ == "__main__":
    # Protocol 0 is text, in which a test can replace the address.
    pickles = {kind: pickle.dumps(make(), protocol=0).decode("latin-1") for kind, make in MAKERS.items()}
    (Path(sys.argv[1]) / "pickles.json").write_text(json.dumps(pickles, indent=0) + "\n")
