"""Sample files, and writers that are killed or passed to another process."""

import pickle

FILES = {f"/d/{n % 3}/{n}": b"%d" % n for n in range(9)}


class Killed(BaseException):
    """The writer's process has died."""


def kill():
    raise Killed


def write_all(fs):
    with fs.transaction:
        fs.pipe(FILES)


def pickled(value):
    return pickle.loads(pickle.dumps(value))  # noqa: S301
