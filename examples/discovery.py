"""Service discovery: instances register under a lease, and a client keeps an up-to-date list of them.

    raftkv cluster start &
    python examples/discovery.py follow &
    python examples/discovery.py serve 10.0.0.1:80 &
    python examples/discovery.py serve 10.0.0.2:80 &

Kill an instance, and it leaves the list within its lease's 2 seconds. RAFTKV_URL selects another cluster.
"""

import os
import sys
import time

import raftkv

URL = os.environ.get("RAFTKV_URL", "raftkv://127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003")
PREFIX = "services/web/"
TTL_SECONDS = 2


def serve(address: str) -> None:
    """Stay registered. If the lease ends, for example because this process was paused, register again."""
    with raftkv.Lease(URL, ttl=TTL_SECONDS) as lease:
        raftkv.Registry(URL).put(PREFIX + address, address, lease=lease)
        lease.gone.wait()


def follow() -> None:
    """Print the instances whenever they change. Watching from the list's revision misses no change."""
    registry = raftkv.Registry(URL)
    listed = registry.range(PREFIX)
    instances = {entry.key: entry.value.decode() for entry in listed}
    print("instances:", *sorted(instances.values()), flush=True)
    for event in registry.watch(PREFIX, since=listed.revision):
        if event.kind == "put":
            instances[event.key] = event.value.decode()
        else:
            del instances[event.key]
        print("instances:", *sorted(instances.values()), flush=True)


def main(arguments: list[str]) -> None:
    """Run the chosen role, and start it again after an error."""
    while True:
        try:
            match arguments:
                case ["serve", address]:
                    serve(address)
                case ["follow"]:
                    follow()
                case _:
                    sys.exit(__doc__)
        except raftkv.RaftkvError as error:
            print(f"starting again: {error}", file=sys.stderr)
            time.sleep(1)


if __name__ == "__main__":
    main(sys.argv[1:])
