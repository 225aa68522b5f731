"""Acts on the first import of `pysyncobj` in an interpreter that a launched program has started.

It imports nothing until then, so that other programs start as quickly as usual and find their own modules.
"""

import sys

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Sequence
    from importlib.machinery import ModuleSpec
    from types import ModuleType
    from typing import Any

_ORIGINAL = "pysyncobj"
_REPLACEMENT = "raftkv.objects.syncobj"


def install() -> None:
    """Make the import of `pysyncobj` give raftkv's classes."""
    if not any(isinstance(finder, _Finder) for finder in sys.meta_path):
        sys.meta_path.insert(0, _Finder())


class _Finder:
    """Waits for either package. raftkv's imports the original."""

    def __init__(self) -> None:
        self._is_done = False

    def find_spec(
        self, name: str, path: Sequence[str] | None = None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        if name not in (_ORIGINAL, _REPLACEMENT) or self._is_done:
            return None
        for finder in sys.meta_path[sys.meta_path.index(self) + 1 :]:
            spec = finder.find_spec(name, path, target) if hasattr(finder, "find_spec") else None
            if spec is not None:
                if spec.loader is not None:
                    spec.loader = _Loader(spec, self)  # type: ignore[assignment]  # importlib.abc is slow to import
                return spec
        return None

    def execute(self, loader: Any, module: ModuleType) -> None:
        """Execute one of the packages, and then redirect if it is the first."""
        is_first, self._is_done = not self._is_done, True
        try:
            loader.exec_module(module)
        except BaseException:
            self._is_done = not is_first
            raise
        if is_first:
            __import__(f"{_REPLACEMENT}.redirect")


class _Loader:
    """Stands in for the loader of `spec` until the module is executed. A program may look for one without importing it."""

    def __init__(self, spec: ModuleSpec, finder: _Finder) -> None:
        self._spec = spec
        self._loader: Any = spec.loader
        self._finder = finder

    def __getattr__(self, name: str) -> Any:
        return getattr(self._loader, name)

    def exec_module(self, module: ModuleType) -> None:
        self._spec.loader = module.__loader__ = self._loader
        self._finder.execute(self._loader, module)
