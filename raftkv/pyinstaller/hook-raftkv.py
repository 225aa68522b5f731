"""Bundles the modules that raftkv imports lazily, and its data files."""  # noqa: N999 - PyInstaller prescribes the name

from __future__ import annotations

from pathlib import Path

from PyInstaller.utils.hooks import collect_data_files, get_package_paths

# These import large libraries. An application that uses one imports it by name, and PyInstaller finds that.
_ON_DEMAND = ("__main__", "fs", "pyinstaller", "pytest_plugin", "sim", "tasks.django", "testing")


def _modules() -> list[str]:
    root = Path(get_package_paths("raftkv")[1])
    names = (".".join(path.relative_to(root).with_suffix("").parts) for path in root.rglob("*.py"))
    wanted = (name for name in names if not f"{name}.".startswith(tuple(f"{one}." for one in _ON_DEMAND)))
    return [f"raftkv.{name}".removesuffix(".__init__") for name in wanted]


hiddenimports = _modules()
datas = collect_data_files("raftkv") + collect_data_files("raftkv.lua", include_py_files=True)
