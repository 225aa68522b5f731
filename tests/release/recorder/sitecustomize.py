"""Appends the path of each file that Python opens below `RECORD_BELOW` to the file `RECORD_TO`. That includes imports.

With this folder on `PYTHONPATH`, it records every process of a job. As a pytest plugin, it records that process and its
forks. It writes each path at once, because simulations import lazily in forks that end with `os._exit`.
"""

import posix  # tests and simulations replace the functions of `os`
import sys


def _record(below, record, open_=posix.open, write=posix.write, close=posix.close, getcwd=posix.getcwd):
    seen, libraries, flags = {record}, f"{sys.prefix}/", posix.O_WRONLY | posix.O_APPEND

    def audit(event, arguments):
        if event != "open" or isinstance(arguments[0], int):
            return
        path = posix.fspath(arguments[0])
        path = path.decode(errors="surrogateescape") if isinstance(path, bytes) else path
        try:
            path = path if path.startswith("/") else f"{getcwd()}/{path}"
        except FileNotFoundError:  # a deleted directory is not in the checkout
            return
        if path.startswith(below) and path not in seen and not path.startswith(libraries):
            descriptor = open_(record, flags)
            write(descriptor, path.encode(errors="surrogateescape") + b"\n")
            close(descriptor)
            seen.add(path)

    sys.addaudithook(audit)


if b"RECORD_TO" in posix.environ:
    _record(posix.environ[b"RECORD_BELOW"].decode() + "/", posix.environ[b"RECORD_TO"].decode())
