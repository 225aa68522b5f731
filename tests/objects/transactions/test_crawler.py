"""examples/crawler.py, against a local site."""

import subprocess
import sys
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest

from raftkv.net.loopback import HOST, Ports
from tests.waiting import DEADLINE_SECONDS

CRAWLER = Path(__file__).parents[3] / "examples/crawler.py"


@pytest.mark.long
def test_a_crawler_that_is_killed_during_a_fetch_loses_no_page(tmp_path):
    peer = f"{HOST}:{Ports.free(1).peer[0]}"
    program = CRAWLER.read_text(encoding="utf-8").replace("client=None", f"client=None, peer={peer!r}")
    requests = []

    class Page(BaseHTTPRequestHandler):
        def do_GET(self):
            requests.append(number := int(self.path[1:] or 0))
            if len(requests) == 3:
                process.kill()
                process.wait()
                return
            self.send_response(200)
            self.send_header("Content-Type", "text/html")
            self.end_headers()
            self.wfile.write(b'<a href="/">home</a> <a href="%d#top">next</a>' % min(number + 1, 4))

    with HTTPServer((HOST, 0), Page) as site:
        threading.Thread(target=site.serve_forever, daemon=True).start()
        command = [sys.executable, "-c", program, f"http://{HOST}:{site.server_port}/"]
        for _ in range(2):
            with subprocess.Popen(command, cwd=tmp_path, stdout=subprocess.PIPE, text=True) as process:
                try:
                    output, _ = process.communicate(timeout=DEADLINE_SECONDS)
                finally:
                    process.kill()
        site.shutdown()
    assert requests == [0, 1, 2, 2, 3, 4]
    assert output.endswith("5 pages\n")
