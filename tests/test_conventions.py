"""The rules of the house that a machine can check: who may import whom, what the pure parts may touch, and the size of things.

Each rule reads the sources with `ast`; nothing of the project is imported. A rule that needs an exception names the file and why.
"""

import ast
import gc
import re
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cache, cached_property
from pathlib import Path

import pytest

from raftkv.node.router.ordering import RequestOrder

ROOT = Path(__file__).resolve().parent.parent
MAX_FUNCTION_LINES = 75

PURE: dict[str, set[str]] = {
    "raft": {"msgspec"},
    "kv": {"msgspec", "xxhash", "anycrc"},
    "codec": {"msgspec", "xxhash", "fastcrc", "hiredis"},
    "router": {"msgspec"},
}
"""Parts that decide and never act, and the packages of others that they may import. What they do is a function of what they are
told: no clock, no disk, no socket, no thread, no randomness of their own, no log."""

PURE_STANDARD = {
    "__future__", "abc", "array", "binascii", "bisect", "collections", "contextlib", "dataclasses", "decimal", "enum", "fnmatch", "functools",
    "hashlib", "heapq", "hmac", "itertools", "math", "operator", "re", "string", "struct", "traceback", "types", "typing",
    "typing_extensions",
}  # fmt: skip
PURE_NAMES = {"random": {"Random"}, "pathlib": {"PurePath", "PurePosixPath"}}
"""Modules that a pure part may take exactly these names from: `Random` is the type of what it is handed."""

OS_WITHOUT_FILES = {
    "PathLike", "_exit", "cpu_count", "dup2", "environ", "fspath", "getpid", "getppid", "kill", "killpg", "register_at_fork", "setsid",
    "strerror", "sysconf", "times", "urandom",
}  # fmt: skip
FILE_MODULES = {"os", "io", "shutil", "tempfile", "glob", "fcntl", "mmap", "msvcrt"}
SIMULATED = {"codec", "kv", "node", "raft", "sim", "storage"}
"""The packages that run on the simulator's disk."""
FILES_ALLOWED: dict[str, str] = {
    "raftkv/storage/disk.py": "it is the only module that calls os for files",
    "raftkv/storage/state/rocksdb.py": "RocksDB opens its files by itself, below a path that it is given",
    "raftkv/storage/state/after_fork.py": "it copies RocksDB's library, to load it again",
    "raftkv/storage/state/checkpoints.py": "it copies the files that RocksDB opens by itself",
    "raftkv/storage/scratch_copy.py": "it links to the files of a real directory, for a reader",
    "raftkv/storage/usage.py": "it measures the real data directory for a metric",
    "raftkv/storage/change_counter.py": "its file is shared memory, which means nothing after a restart",
    "raftkv/storage/meeting_point.py": "it makes a Unix socket, which holds no data",
    "raftkv/storage/program_record.py": "its file means nothing once its processes have ended",
}
PICKLES_ALLOWED = {
    "tests/compat/old/record_pickles.py": "it only writes pickles",
    "tests/compat/test_pickles.py": "it reads only the recordings in the repository",
    "tests/testing/test_redirect.py": "it passes objects on as a process pool does",
    "tests/objects/process_cells.py": "it reads only what its test has pickled",
    "tests/objects/test_cut_off.py": "it reads only what it has pickled itself",
    "tests/objects/test_processes.py": "it reads only what it has pickled itself",
    "tests/fs/writers.py": "it reads only what it has pickled itself",
    "tests/fs/ways_to_write.py": "it only writes pickles, to compare their bytes",
    "tests/embedded/test_repeated_main.py": "it runs its own statements as a module's import would",
    "raftkv/objects/values/untyped_parts.py": "it only asks whether marshal could write a value, and reads nothing",
    "raftkv/objects/syncobj/signed_pickle.py": "PySyncObj's programs replicate any object; what it reads has proved to come from a member",
    "raftkv/objects/syncobj/launcher.py": "it runs the program that its user names",
}
LEAVES = (ast.Name, ast.Constant, ast.expr_context)
BROAD = {"Exception", "BaseException"}
FORBIDDEN_NAMES = {"utils", "util", "helpers", "helper", "common", "misc"}


@dataclass(frozen=True)
class Source:
    """One Python file: its path from the root, its text, its tree."""

    path: str
    text: str
    tree: ast.Module

    @cached_property
    def nodes(self) -> list[ast.AST]:
        """Every node of the tree, except names, constants and contexts: they are most of it, and no rule needs them."""
        return [node for node in ast.walk(self.tree) if not isinstance(node, LEAVES)]

    def at(self, node: ast.AST, what: str) -> str:
        """A finding, as an editor can jump to."""
        return f"{self.path}:{getattr(node, 'lineno', 1)}: {what}"

    @property
    def part(self) -> str:
        """The part of the package that the file belongs to: ``raft`` for raftkv/raft/log.py, ``replica`` for raftkv/node/replica/replica.py."""
        parts = Path(self.path).with_suffix("").parts
        return parts[2] if parts[1] == "node" and len(parts) > 3 else parts[1]

    @property
    def package(self) -> str:
        """The dotted path below raftkv: ``raft.types``."""
        return ".".join(Path(self.path).with_suffix("").parts[1:])


@cache
def below(top: str) -> tuple[Source, ...]:
    """Every Python file below the directory `top`."""
    found = []
    gc.disable()  # the trees live until the end of the run, and collections would traverse them again and again
    try:
        for path in sorted((ROOT / top).rglob("*.py")):
            text = path.read_text(encoding="utf-8")
            found.append(Source(path.relative_to(ROOT).as_posix(), text, ast.parse(text, str(path))))
    finally:
        gc.freeze()
        gc.enable()
    return tuple(found)


def sources(*tops: str) -> list[Source]:
    """Every Python file below the directories `tops`."""
    return [source for top in tops for source in below(top)]


def everything() -> list[Source]:
    """All Python files of the project."""
    return sources("raftkv", "cli", "benchmarks", "tests", *(["examples"] if (ROOT / "examples").is_dir() else []))


def imports(source: Source) -> Iterator[tuple[ast.stmt, str, str | None]]:
    """Each import of `source` as (statement, module, name or None), those under TYPE_CHECKING too."""
    for node in source.nodes:
        if isinstance(node, ast.Import):
            for alias in node.names:
                yield node, alias.name, None
        elif isinstance(node, ast.ImportFrom):
            for alias in node.names:
                yield node, node.module or "", alias.name


def functions(source: Source) -> Iterator[ast.FunctionDef | ast.AsyncFunctionDef]:
    """Each function of `source`, nested ones and methods included."""
    for node in source.nodes:
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            yield node


def dotted(node: ast.AST) -> str:
    """The name that `node` is, such as ``time.sleep``, or the empty string if it is no plain name."""
    if isinstance(node, ast.Name):
        return node.id
    if isinstance(node, ast.Attribute) and (owner := dotted(node.value)):
        return f"{owner}.{node.attr}"
    return ""


def check(findings: list[str]) -> None:
    """Fail with one finding a line."""
    if findings:
        pytest.fail("\n".join(["", *findings]), pytrace=False)


def test_each_pure_part_is_found():
    """A part that has moved would otherwise pass every check."""
    assert PURE.keys() <= {source.part for source in sources("raftkv")}


def test_pure_parts_import_nothing_that_acts() -> None:
    """The core, the state machine, the codecs and the router import no clock, disk, socket, thread, randomness or log."""
    findings = []
    for source in sources("raftkv"):
        if source.part not in PURE:
            continue
        for node, module, name in imports(source):
            top = module.split(".")[0]
            named = top in PURE_NAMES and (name is None or name in PURE_NAMES[top])
            if not named and top not in {"raftkv", *PURE_STANDARD, *PURE[source.part]}:
                findings.append(
                    source.at(node, f"{source.part} is pure and may not import {module} ({name or module})")
                )
        for used in source.nodes:
            module, _, name = dotted(used).partition(".") if isinstance(used, ast.Attribute) else ("", "", "")
            if module in PURE_NAMES and name not in PURE_NAMES[module]:
                findings.append(source.at(used, f"{source.part} is pure and may not use {module}.{name}"))
    check(findings)


def test_pure_parts_do_not_depend_on_the_process() -> None:
    """The core, the state machine and the router call neither hash() nor id(), which differ from process to process."""
    check(
        [
            source.at(node, f"{node.func.id}() differs between processes")
            for source in sources("raftkv")
            if source.part in {"raft", "kv", "router"}
            for node in source.nodes
            if isinstance(node, ast.Call) and isinstance(node.func, ast.Name) and node.func.id in {"hash", "id"}
        ]
    )


def test_only_the_disk_module_touches_files() -> None:
    """In the simulated packages, one module calls the operating system for files, so that the simulator can replace it."""
    findings = []
    for source in sources("raftkv"):
        if source.path in FILES_ALLOWED or source.package.partition(".")[0] not in SIMULATED:
            continue
        for node, module, name in imports(source):
            if module in FILE_MODULES and not (module == "os" and (name is None or name in OS_WITHOUT_FILES)):
                findings.append(source.at(node, f"only storage/disk.py uses {module} for files"))
        for found in source.nodes:
            if isinstance(found, ast.Attribute) and isinstance(found.value, ast.Name) and found.value.id == "os":
                if found.attr not in OS_WITHOUT_FILES:
                    findings.append(source.at(found, f"only storage/disk.py calls os.{found.attr}"))
            elif isinstance(found, ast.Call) and isinstance(found.func, ast.Name) and found.func.id == "open":
                findings.append(source.at(found, "only storage/disk.py opens files"))
            elif isinstance(found, ast.Call) and isinstance(found.func, ast.Attribute) and found.func.attr in {
                "read_text", "write_text", "read_bytes", "write_bytes", "iterdir", "rglob", "hardlink_to", "symlink_to",
            }:  # fmt: skip
                findings.append(source.at(found, f"only storage/disk.py uses Path.{found.func.attr}"))
    check(findings)


def version_tests(source: Source) -> Iterator[ast.Compare]:
    """Each comparison of a machine version with a particular one. Asking whether it is the newest is not among them."""
    rules_apply = source.part in {"kv", "router"}  # elsewhere, a plain `version` is that of something else
    for node in source.nodes:
        if isinstance(node, ast.Compare):
            operands = [node.left, *node.comparators]
            names = {getattr(one, "attr", None) or dotted(getattr(one, "func", one)).split(".")[-1] for one in operands}
            numbered = any(isinstance(one, ast.Constant) and isinstance(one.value, int) for one in operands)
            versioned = "machine_version" in names or (rules_apply and bool(names & {"version", "_version"}))
            if (numbered and versioned) or ("FIRST_VERSION" in names and "MACHINE_VERSION" not in names):
                yield node


def test_only_the_versions_package_distinguishes_old_versions() -> None:
    """Other code asks a rules object. The simulator's checkers are exempt, because they must not trust those rules."""
    check(
        [
            source.at(node, "add a switch to kv/versions/rules.py instead of comparing versions")
            for source in sources("raftkv")
            if source.part != "sim" and not source.package.startswith("kv.versions.")
            for node in version_tests(source)
        ]
    )


def test_a_comparison_of_versions_is_noticed() -> None:
    """With a number or with the first version, but not with the newest one or with what a command needs."""
    text = """
changes.version >= 3
version == FIRST_VERSION
2 < self.machine_version()
version < MACHINE_VERSION
needed_version(command) > version
"""
    assert [node.lineno for node in version_tests(Source("raftkv/kv/x.py", text, ast.parse(text)))] == [2, 3, 4]


def test_only_its_owner_assigns_the_order_of_requests() -> None:
    """Other modules report events to `RequestOrder`."""
    findings = []
    for source in sources("raftkv"):
        for node in source.nodes:
            if not isinstance(node, ast.Attribute) or isinstance(node.ctx, ast.Load):
                continue
            if node.attr in RequestOrder.__slots__ and dotted(node.value) != "self":
                findings.append(source.at(node, f"{node.attr} belongs to router/ordering.py"))
    check(findings)


def test_names_say_what_is_inside() -> None:
    """No file or directory is called utils, helpers, common or misc."""
    check([source.path for source in everything() if FORBIDDEN_NAMES & set(Path(source.path).with_suffix("").parts)])


def test_package_files_hold_no_logic() -> None:
    """An __init__.py holds a docstring, imports (some lazy), __all__ and __version__, and nothing else."""
    findings = []
    for source in everything():
        if not source.path.endswith("__init__.py"):
            continue
        for node in source.tree.body:
            allowed = isinstance(node, ast.Import | ast.ImportFrom)
            if isinstance(node, ast.If) and dotted(node.test) == "TYPE_CHECKING":
                allowed = all(
                    isinstance(one, ast.Import | ast.ImportFrom)
                    or ast.unparse(one).startswith("__getattr__, __dir__ = lazy_exports(")
                    for one in [*node.body, *node.orelse]
                )
            allowed |= isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)
            allowed |= isinstance(node, ast.Assign) and all(ast.unparse(one).startswith("__") for one in node.targets)
            if not allowed:
                findings.append(source.at(node, "an __init__.py has no logic"))
    check(findings)


def test_every_package_maps_its_modules():
    """Each package of the source has an __init__.py whose docstring names every public module and subpackage in it."""
    findings = []
    for directory in sorted({(ROOT / source.path).parent for source in sources("raftkv", "cli", "benchmarks")}):
        text = ast.get_docstring(ast.parse((directory / "__init__.py").read_text(encoding="utf-8"))) or ""
        names = [path.stem for path in directory.glob("*.py")] + [
            path.parent.name for path in directory.glob("*/__init__.py")
        ]
        missing = sorted(name for name in names if not name.startswith("_") and not re.search(rf"\b{name}\b", text))
        if missing:
            findings.append(f"{directory.relative_to(ROOT)}/__init__.py does not mention {', '.join(missing)}")
    check(findings)


def test_functions_are_short() -> None:
    """No function is longer than a screen or so."""
    findings = []
    for source in everything():
        for function in functions(source):
            lines = (function.end_lineno or function.lineno) - function.lineno + 1
            if lines > MAX_FUNCTION_LINES:
                findings.append(source.at(function, f"{function.name} has {lines} lines, over {MAX_FUNCTION_LINES}"))
    check(findings)


def test_every_module_has_a_docstring() -> None:
    check(
        [
            source.at(source.tree, "a module opens with what it is")
            for source in everything()
            if source.tree.body and not ast.get_docstring(source.tree)
        ]
    )


def test_annotations_can_be_evaluated() -> None:
    """`inspect.signature` evaluates annotations, and fails for a name that only type checkers import."""
    check(
        [
            f"{source.path}: TYPE_CHECKING needs from __future__ import annotations"
            for source in sources("raftkv", "cli", "benchmarks", "examples")
            if not source.path.endswith("__init__.py")
            and "TYPE_CHECKING" in (names := {name for _, _, name in imports(source)})
            and "annotations" not in names
        ]
    )


def test_only_programs_print() -> None:
    """The library never writes to standard output: print is for the command line, the benchmarks and the examples."""
    check(
        [
            source.at(node, "print is for programs")
            for source in sources("raftkv", "tests")
            for node in source.nodes
            if isinstance(node, ast.Call) and isinstance(node.func, ast.Name) and node.func.id == "print"
            if source.path != "tests/fs/ways_to_write.py"  # it tests print as a way to write a file
        ]
    )


def test_nothing_is_left_for_later() -> None:
    """No marker of unfinished work is in the sources. (A bare NotImplementedError marks what a subclass must say.)"""
    marker = re.compile(r"\b(TO" + r"DO|FIX" + r"ME|XX" + r"X|HA" + r"CK)\b|NotImplemented" + r"Error\(")
    check(
        [
            f"{source.path}:{number}: {line.strip()}"
            for source in everything()
            for number, line in enumerate(source.text.splitlines(), 1)
            if marker.search(line)
        ]
    )


def test_no_error_is_swallowed() -> None:
    """Nothing catches every error and goes on as if nothing had happened."""
    findings = []
    for source in everything():
        for node in source.nodes:
            if isinstance(node, ast.ExceptHandler):
                broad = node.type is None or dotted(node.type) in BROAD
                silent = all(isinstance(one, ast.Pass | ast.Continue) for one in node.body)
                if node.type is None or (broad and silent):
                    findings.append(source.at(node, "catches everything" + (" in silence" if silent else "")))
            elif (
                isinstance(node, ast.Call)
                and dotted(node.func).endswith("suppress")
                and BROAD & set(map(dotted, node.args))
            ):
                findings.append(source.at(node, "suppresses every error"))
    check(findings)


def test_nothing_is_pickled() -> None:
    """No module unpickles, marshals or evaluates text: bytes from a network or a disk are data."""
    banned = {"pickle", "cPickle", "_pickle", "dill", "cloudpickle", "shelve", "marshal"}
    findings = []
    for source in everything():
        if source.path in PICKLES_ALLOWED:
            continue
        findings += [
            source.at(node, f"imports {module}")
            for node, module, _ in imports(source)
            if module.split(".")[0] in banned
        ]
        findings += [
            source.at(node, f"calls {node.func.id}")
            for node in source.nodes
            if isinstance(node, ast.Call) and isinstance(node.func, ast.Name) and node.func.id in {"eval", "exec"}
        ]
    check(findings)


def test_safety_does_not_hang_on_assert() -> None:
    """The product checks with explicit raises, which `python -O` keeps."""
    check(
        [
            source.at(node, "assert disappears under python -O; raise an error")
            for source in sources("raftkv", "cli", "benchmarks")
            for node in source.nodes
            if isinstance(node, ast.Assert)
        ]
    )


def test_the_library_logs_through_its_own_logger() -> None:
    """structlog's own default prints every event, so an embedded node would write to the program's output."""
    check(
        [
            source.at(node, "use raftkv.support.events.event_logger()")
            for source in sources("raftkv")
            for node in source.nodes
            if isinstance(node, ast.Call)
            and dotted(node.func) == "structlog.get_logger"
            and source.path != "raftkv/support/events.py"
        ]
    )


def test_tests_do_not_sleep() -> None:
    """Unit tests wait for nothing; end-to-end tests wait for conditions, with the one function that polls and has a deadline."""
    check(
        [
            source.at(node, "sleeps")
            for source in sources("tests")
            for node in source.nodes
            if isinstance(node, ast.Call) and dotted(node.func) in {"time.sleep", "sleep"}
        ]
    )


def test_the_library_is_out_of_reach_of_mocked_pauses_and_frozen_dates() -> None:
    """`raftkv/support/polling.py` and `raftkv/support/dates.py` give the reasons. No application's test runs the exempt parts."""
    exempt = ("raftkv/admin/", "raftkv/sim/", "raftkv/server/lua/child.py", "raftkv/support/dates.py")
    instead = {
        "time.sleep": "polling.sleep",
        "asyncio.sleep": "asyncio.tasks.sleep",
        "datetime.date": "raftkv.support.dates",
        "datetime.datetime": "raftkv.support.dates",
    }
    check(
        [
            source.at(node, f"uses {name}; use {instead[name]}")
            for source in sources("raftkv")
            if not source.path.startswith(exempt)
            for node, name in [
                *((node, dotted(node.func)) for node in source.nodes if isinstance(node, ast.Call)),
                *((node, f"{module}.{name}") for node, module, name in imports(source)),
            ]
            if name in instead
        ]
    )


def test_test_modules_are_not_imported() -> None:
    """Shared fixtures live in plain modules or conftest.py. Only mutants import test modules, as their detectors."""
    check(
        [
            source.at(node, f"imports {path}; move what is shared into a module that holds no tests")
            for source in sources("tests")
            if not source.path.startswith("tests/mutants/") or Path(source.path).name.startswith("test_")
            for node, module, name in imports(source)
            if (path := f"{module}.{name}" if name else module).startswith("tests.") and ".test_" in path
        ]
    )


def test_importing_the_package_loads_no_server() -> None:
    """`import raftkv` is cheap: it loads no part of the server, no database and no network library."""
    heavy = (
        "asyncio",
        "click",
        "hiredis",
        "prometheus_client",
        "pysyncobj",
        "raftkv.server",
        "rocksdict",
        "structlog",
        "uvloop",
    )
    code = f"import sys, raftkv; sys.stdout.write(' '.join(m for m in {heavy!r} if m in sys.modules))"
    loaded = subprocess.run(
        [sys.executable, "-c", code], cwd=ROOT, capture_output=True, text=True, timeout=60, check=True
    )
    assert loaded.stdout == ""


def test_a_node_without_an_admin_port_loads_no_library_for_metrics() -> None:
    """It takes several megabytes in each node, and in each program that embeds one."""
    code = "import sys, raftkv.server.server, raftkv.server.startup.repair; sys.stdout.write(str('prometheus_client' in sys.modules))"
    loaded = subprocess.run(
        [sys.executable, "-c", code], cwd=ROOT, capture_output=True, text=True, timeout=60, check=True
    )
    assert loaded.stdout == "False"


LEVELS = {"debug", "info", "warning", "error", "critical", "exception"}


def events_logged(source: Source) -> tuple[set[str], list[str]]:
    """Return the names of the events that `source` logs, and a finding for each name that is not a literal.

    If a function takes the name as a string parameter `event`, its callers supply the literal.
    """
    names: set[str] = set()
    findings: list[str] = []
    passing = {
        function.name
        for function in functions(source)
        for one in function.args.args
        if one.arg == "event" and (one.annotation is None or dotted(one.annotation) == "str")
    }
    for node in source.nodes:
        if not isinstance(node, ast.Call) or not isinstance(node.func, ast.Attribute):
            continue
        logs = node.func.attr in LEVELS and dotted(node.func.value).rpartition(".")[2] in {"events", "_events"}
        if not logs and not (node.func.attr in passing and node.args):
            continue
        name = node.args[0] if node.args else None
        for one in [name.body, name.orelse] if isinstance(name, ast.IfExp) else [name]:
            if isinstance(one, ast.Constant) and isinstance(one.value, str):
                names.add(one.value)
            elif not (passing and isinstance(one, ast.Name) and one.id == "event"):
                findings.append(source.at(node, "an event name must be a string literal"))
    return names, findings


def events_documented(text: str) -> set[str]:
    """Return the names in the first column of the tables of events."""
    rows = [line.split("|")[1] for line in text.splitlines() if line.startswith("| `")]
    return {name for row in rows for name in re.findall(r"`(\w+)`", row)}


def check_events(logged: set[str], documented: set[str]) -> list[str]:
    """What is missing on either side."""
    findings = [
        f"docs/reference/log-events.md does not say what the event {name} means" for name in sorted(logged - documented)
    ]
    return findings + [
        f"docs/reference/log-events.md explains {name}, which nothing logs" for name in sorted(documented - logged)
    ]


def test_operators_find_every_event_explained() -> None:
    """Each event that a node can log has its row in docs/reference/log-events.md, and no row is left over."""
    logged: set[str] = set()
    findings: list[str] = []
    for source in sources("raftkv", "cli"):
        if source.part != "sim":  # its events are those of the core, and of a trace
            names, unnamed = events_logged(source)
            logged |= names
            findings += unnamed
    check(
        findings
        + check_events(logged, events_documented((ROOT / "docs/reference/log-events.md").read_text(encoding="utf-8")))
    )


def test_an_event_without_a_row_is_noticed_however_it_is_logged() -> None:
    """By a literal, by either of two, or through a function that is told the name; a name that is computed is a finding."""
    text = """
def note(event): self._events.info(event)
self.events.warning("one" if low else "two", reason=1)
events.error("three")
node.note("four")
def record(event: Change): pass
node.record(Change())
self._events.info(f"five_{n}")
"""
    names, unnamed = events_logged(Source("raftkv/x.py", text, ast.parse(text)))
    assert names == {"one", "two", "three", "four"}
    assert len(unnamed) == 1
    table = "| event |\n|---|\n| `one`, `two` | `no` |\n\n## Next\n`four`\n| `three` | |\n"
    assert events_documented(table) == {"one", "two", "three"}
    assert len(check_events(names, {"one", "two", "three", "five"})) == 2
