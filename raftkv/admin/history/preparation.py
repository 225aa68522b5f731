"""What precedes the first write of a rewind: saving a new plan, or checking that a saved one fits the cluster."""

from contextlib import ExitStack, suppress
from importlib.util import find_spec
from pathlib import Path

import msgspec

from raftkv.admin.cluster import Admin
from raftkv.admin.history.fetch import Spool
from raftkv.admin.history.groups import fetch_plans
from raftkv.admin.history.identity import identify
from raftkv.admin.history.saved import PlanFiles, Provenance, SavedPlan, supersede
from raftkv.admin.reporter import Hint, Reporter
from raftkv.admin.shards.groups import find_groups
from raftkv.backup.history.nodes import fixed_request
from raftkv.backup.history.protocol import (
    FileChange,
    Found,
    PlanRewind,
    Selection,
)
from raftkv.backup.history.selection import literal_pattern
from raftkv.errors import InvalidRequest, RaftkvError, Unavailable, Uncertain


def fetch_and_save(stack: ExitStack, admin: Admin, group: str | None, request: PlanRewind) -> Spool:
    """Return the plan in a file for --resume, which replaces those of earlier runs; or unsaved if that fails."""
    request_now = fixed_request(request)
    find_groups(admin)  # fails at once if no node answers, where `identify` would wait
    files = PlanFiles(stack, admin, group, Provenance(request, identify(admin), admin.reporter.connection_options()))
    try:
        plan = stack.enter_context(fetch_plans(admin, group, request_now()))
    except Unavailable as error:  # an earlier run may have pushed the moment out of every history
        if files.earlier:
            command = resume_command(admin.reporter, files.earlier[0].path)
            raise Unavailable(f"{error}. Finish the interrupted run with: {command}") from error
        raise
    check_fsspec(plan)
    if saved := files.save(plan):
        admin.reporter.notice(f"if this is interrupted, finish it with: {resume_command(admin.reporter, saved.path)}")
    else:
        admin.reporter.warn(f"this rewind cannot be resumed, because its plan was not saved: {files.problem}")
    for earlier in files.earlier:
        if supersede(earlier, plan):
            command = resume_command(admin.reporter, earlier.path)
            admin.reporter.notice(f"this run does not complete an earlier one; finish that with: {command}")
        else:
            earlier.path.unlink(missing_ok=True)
    return saved or plan


def check_cluster(plan: SavedPlan, admin: Admin, other_cluster: bool) -> None:
    """Refuse the plan of another cluster unless `other_cluster`, and warn if its marks may not fit the data."""
    if plan.provenance is None:
        admin.reporter.warn("this plan is from an earlier release, so its cluster cannot be checked")
        return
    planned = plan.provenance.cluster
    try:
        found = identify(admin)
    except RaftkvError as error:
        raise incomplete_error(
            error, [resume_command(admin.reporter, plan.path, other_cluster=other_cluster)]
        ) from error
    is_same = found.is_same_cluster(planned)
    if not (is_same or other_cluster):
        raise InvalidRequest(
            f"nothing was changed: the plan belongs to another cluster, which was reached with "
            f"{plan.provenance.connection}. If this one was restored from its backup, add --other-cluster"
        )
    if not is_same or found.is_restored_since(planned):
        admin.reporter.warn("finished steps are not repeated, so a restored cluster lacks those made after its backup")


def check_fsspec(plan: Spool) -> None:
    """Refuse a plan with files unless fsspec is installed."""
    if find_spec("fsspec") is None and any(isinstance(item, FileChange) for item in plan):
        raise InvalidRequest("putting back files needs fsspec: select other keys with --key, or run pip install fsspec")


def could_go_back(admin: Admin, group: str | None, request: PlanRewind, key: bytes) -> bool:
    """Return whether `request` would have a plan for `key`, if it selected that key."""
    with suppress(RaftkvError):  # an undo fails if its write has not changed the key
        selection = Selection((literal_pattern(key),), request.selection.database)
        preview = msgspec.structs.replace(request, selection=selection, content=False)
        with fetch_plans(admin, group, preview) as plan:
            return not all(isinstance(item, Found) for item in plan)
    return False


def incomplete_error(failure: BaseException, commands: list[str]) -> Uncertain:
    """Return the error for a rewind that `failure` has stopped, and that `commands` finish."""
    reason = str(failure) or "it was interrupted"
    quoted = " and ".join(f"`{command}`" for command in commands)
    return Uncertain(f"the rewind is incomplete ({reason}); finish it with {quoted}")


def resume_command(reporter: Reporter, path: Path, *, other_cluster: bool = False) -> str:
    """Return the command that finishes the plan in `path`."""
    flags = ["--yes", "--other-cluster"] if other_cluster else ["--yes"]
    return reporter.hint(Hint.RESUME_REWIND, path, *flags)
