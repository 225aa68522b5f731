"""A crawler that loses no URL and records each page once, however often it is stopped.

    python -m http.server --bind 127.0.0.1 --directory docs 8000 &
    python examples/crawler.py http://127.0.0.1:8000/

Stop it at any time, even with `kill -9`, and run it again. It follows the links that begin with the first URL, and keeps
its state in the directory `crawl`. Each URL that it has seen is in exactly one of `todo`, `working` and `pages`.
"""

import queue
import re
import sys
from contextlib import suppress
from functools import partial
from html import unescape
from http.client import HTTPException
from urllib.parse import urljoin
from urllib.request import urlopen

import raftkv
from raftkv.client import Transaction

MAX_PAGE_BYTES = 1 << 20
LINK = re.compile(r"""<a\s[^<>]*?href=["']([^"'#]*)""", re.IGNORECASE)


def fetch(url: str) -> tuple[str, set[str]]:
    """Return the status of a page, and its links."""
    try:
        with urlopen(url, timeout=10) as response:  # noqa: S310 - it begins with the user's URL
            links = LINK.findall(response.read(MAX_PAGE_BYTES).decode(errors="replace"))
            return str(response.status), {urljoin(response.url, unescape(link)) for link in links}
    except (OSError, HTTPException, ValueError) as error:
        return str(error), set()


def crawl(node: raftkv.Node, root: str) -> None:
    """Fetch every page below `root` that has not been recorded yet."""
    seen, todo = raftkv.ReplicatedSet(node, "seen"), raftkv.ReplicatedQueue(node, "todo", str)
    working, pages = raftkv.ReplicatedSet(node, "working"), raftkv.ReplicatedDict(node, "pages", str)

    def discover(t: Transaction[bytes], urls: set[str]) -> None:
        for url in sorted(urls):
            if url.startswith(root) and seen.using(t).add(url):
                todo.using(t).put(url)

    def resume(t: Transaction[bytes]) -> None:
        for url in working.using(t):
            todo.using(t).put(url)
        working.using(t).clear()
        discover(t, {root})

    def claim(t: Transaction[bytes]) -> str:
        url = todo.using(t).get()
        working.using(t).add(url)
        return url

    def finish(url: str, status: str, links: set[str], t: Transaction[bytes]) -> None:
        working.using(t).remove(url)
        pages.using(t)[url] = status
        discover(t, links)

    node.client.transact(resume)
    with suppress(queue.Empty):
        while True:
            url = node.client.transact(claim)
            status, links = fetch(url)  # slow work stays outside the transactions
            node.client.transact(partial(finish, url, status, links))
            print(repr(url), repr(status), flush=True)
    print(len(pages), "pages")


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit("usage: crawler.py URL")
    with raftkv.Node("crawl", client=None) as crawl_node:
        crawl(crawl_node, sys.argv[1])
