"""Mutations: a production function runs with one fragment of its source replaced, while a test or a run lasts.

Invariant: the fragment occurs exactly once in the function, otherwise the mutation raises. So a mutation cannot
become outdated unnoticed.
"""

from __future__ import annotations

import inspect
import sys
import textwrap
from types import ModuleType
from typing import Any, Protocol


class Patch(Protocol):
    """The part of pytest.MonkeyPatch that a mutation needs. A run outside of pytest has its own."""

    def setattr(self, target: Any, name: str, value: Any) -> None: ...


def mutate(
    patch: Patch, owner: type | ModuleType, name: str, old: str, new: str, *more: tuple[str, str]
) -> None:
    """Replace `old` by `new` in the source of the owner's function or property `name`. `more` has further pairs."""
    found = inspect.getattr_static(owner, name)
    function: Any = found.fget if isinstance(found, property) else found
    source = textwrap.dedent(inspect.getsource(function))
    for before, after in ((old, new), *more):
        assert source.count(before) == 1, f"{name} holds {source.count(before)} times: {before}"
        source = source.replace(before, after)
    module = owner if isinstance(owner, ModuleType) else sys.modules[owner.__module__]
    changed: dict[str, Any] = {}
    code = compile(source, f"<{name} with a mutation>", "exec", dont_inherit=True)
    exec(code, vars(module), changed)
    patch.setattr(owner, name, changed[name])
