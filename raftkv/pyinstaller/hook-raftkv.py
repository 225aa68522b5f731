"""Bundles raftkv's data files, and what its Lua child process loads."""  # noqa: N999 - PyInstaller prescribes the name

from PyInstaller.utils.hooks import collect_data_files, collect_submodules

hiddenimports = collect_submodules("raftkv.server.lua")
excludedimports = ["django", "pytest"]  # an application that uses one imports it by itself
datas = collect_data_files("raftkv") + collect_data_files("raftkv.server.lua", include_py_files=True)
