"""What could not be copied. Unlike in a plain import, a problem ends if the source changes or deletes its key."""

from collections.abc import Iterable
from typing import NamedTuple

from raftkv.admin.reporter import Reporter
from raftkv.admin.transfer.report import Report, Summary


class Problem(NamedTuple):
    """Why a key, a database or a library is not in the cluster."""

    reason: str
    db: int | None = None
    key: bytes | None = None


def report_problems(problems: Iterable[Problem], reporter: Reporter) -> Summary:
    """Report `problems`, and return a summary that has them."""
    report = Report(reporter, 0, lambda done, total: None)
    for reason, db, key in problems:
        if key is None:
            report.problem(reason, db)
        else:
            report.failed(key, reason, db)
    return report.summary
