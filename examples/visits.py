"""A web server whose three processes share a replicated visit counter, with no separate database server.

    python examples/visits.py 1 &
    python examples/visits.py 2 &
    python examples/visits.py 3 &
    curl http://127.0.0.1:7201/tea http://127.0.0.1:7202/tea

Kill one process with `kill -9`, and the others keep counting. Restart it, and it catches up. To run on three machines,
change only the addresses.
"""

import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import raftkv

HOST = "127.0.0.1"


def main(number: int, base: int = 7001) -> None:
    """Run server `number` of three. Client ports start at `base`, peer ports at +100 and HTTP ports at +200."""
    me = base + number - 1
    node = raftkv.Node(
        f"visits-{number}",
        name=f"n{number}",
        client=f"{HOST}:{me}",
        peer=f"{HOST}:{me + 100}",
        cluster={f"n{other + 1}": f"{HOST}:{base + other + 100}" for other in range(3)},
    )
    pages = raftkv.ReplicatedSet(node, "pages")

    class Page(BaseHTTPRequestHandler):
        """Counts a visit to any path and responds with the count."""

        def do_GET(self) -> None:
            try:
                count = raftkv.ReplicatedCounter(node, f"visits{self.path}").add()
                if count == 1:
                    pages.add(self.path)
                status, text = 200, f"{self.path} was visited {count} times; there are {len(pages)} pages\n"
            except raftkv.RaftkvError as error:
                status, text = 503, f"{error}\n"
            self.send_response(status)
            self.end_headers()
            self.wfile.write(text.encode())

    with node, ThreadingHTTPServer((HOST, me + 200), Page) as server:
        print(f"http://{HOST}:{me + 200}", flush=True)
        try:
            server.serve_forever()
        except KeyboardInterrupt:
            print("bye")


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
