"""Keeps a node's files and sockets from getting the descriptors of standard input, output and error."""

import os


def fill_closed_descriptors() -> None:
    """Open /dev/null on those of the descriptors 0 to 2 that are closed. Reading standard input still fails.

    Otherwise anything that a library prints could be written into the WAL, and libuv would abort the process when it
    closes its event loop.
    """
    while (opened := os.open(os.devnull, os.O_WRONLY)) <= 2:
        pass
    os.close(opened)
