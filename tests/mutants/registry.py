"""The registry of mutants. Every mutant is a function that patches the product, decorated with `plant`.

`catalogue` imports all modules of this package, so a new module needs no entry anywhere.
"""

import inspect
from collections.abc import Callable, Mapping

from tests.mutants.mutant import Detector, Mutant, Plant

REGISTERED: list[Mutant] = []
"""The mutants of the modules that have been imported."""


def plant(*rules: str, by: Detector, also: Mapping[str, Detector] | None = None) -> Callable[[Plant], Plant]:
    """Register the decorated patch as a mutant. The first paragraph of its docstring describes the bug.

    Args:
        rules: The names in `rules.RULES` that it breaks.
        by: The detector that must catch it.
        also: Further detectors that must catch it. Each is registered under the function's name and its key, such as
            "match_goes_back, in clusters".
    """

    def register(patch: Plant) -> Plant:
        text = inspect.getdoc(patch)
        if not text:
            raise ValueError(f"{patch.__name__} has no docstring that describes its bug")
        title = " ".join(text.split("\n\n")[0].split())
        REGISTERED.append(Mutant(rules, patch.__name__, title, patch, by))
        for where, detector in (also or {}).items():
            REGISTERED.append(Mutant(rules, f"{patch.__name__}, {where}", title, patch, detector))
        return patch

    return register
