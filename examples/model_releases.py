"""Publishing a model: its files appear together, each release is a checkpoint, and a bad one is rolled back.

    raftkv cluster start &
    python examples/model_releases.py

It needs the extra `fs`. RAFTKV_URL selects another cluster.
"""

import json
import os

from raftkv.fs import FileSystem

URL = os.environ.get("RAFTKV_URL", "raftkv://127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003")
MODEL = "/models/ranker"


def publish(fs: FileSystem, weights: bytes, accuracy: float) -> str:
    """Replace the model, and return the name of the release. No reader sees new weights with old metrics."""
    release = f"v{len(fs.checkpoints(MODEL)) + 1}"
    with fs.transaction:
        fs.pipe(f"{MODEL}/weights.bin", weights)
        with fs.open(f"{MODEL}/metrics.json", "w") as file:
            json.dump({"accuracy": accuracy}, file)
        fs.checkpoint(MODEL, release)
    return release


def accuracy_of(fs: FileSystem) -> float:
    """Return the accuracy of the model in `fs`."""
    return float(json.loads(fs.cat(f"{MODEL}/metrics.json"))["accuracy"])


def main() -> None:
    """Publish a good and a bad release, and return to the best."""
    fs = FileSystem(URL)
    for accuracy in (0.91, 0.62):
        print(f"published {publish(fs, os.urandom(1 << 20), accuracy)} with accuracy {accuracy_of(fs)}")
    best = max(fs.checkpoints(MODEL), key=lambda release: accuracy_of(fs.at(release)))
    fs.restore(MODEL, best)
    print(f"restored {best} with accuracy {accuracy_of(fs)}")


if __name__ == "__main__":
    main()
