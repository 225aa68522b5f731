"""Bundles raftkv's data files, and what its Lua child process loads."""  # noqa: N999 - PyInstaller prescribes the name

from __future__ import annotations

from PyInstaller.utils.hooks import collect_data_files, collect_submodules

hiddenimports = collect_submodules("raftkv.lua")
excludedimports = ["django", "pytest"]  # an application that uses one imports it by itself
datas = collect_data_files("raftkv") + collect_data_files("raftkv.lua", include_py_files=True)
