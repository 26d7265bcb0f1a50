"""Replaces a function wherever the product holds it. `mock.patch` reaches only one of its names."""

import importlib
import inspect
import pkgutil
from collections import defaultdict
from contextlib import contextmanager
from functools import cache, partial

import appliance


@cache
def _holders():
    """Return setters by the id of what they hold: a module's name, a static method, or a default argument."""
    setters = defaultdict(list)
    for found in pkgutil.walk_packages(appliance.__path__, "appliance."):
        if found.name.endswith("__main__"):
            continue
        module = importlib.import_module(found.name)
        classes = [
            one for one in vars(module).values() if inspect.isclass(one) and one.__module__ == found.name
        ]
        for owner in (module, *classes):
            for name, value in vars(owner).items():
                if isinstance(value, staticmethod):
                    setters[id(value.__func__)].append(partial(_set_static, owner, name))
                elif callable(value):
                    setters[id(value)].append(partial(setattr, owner, name))
                if inspect.isfunction(value):
                    for position, default in enumerate(value.__defaults__ or ()):
                        setters[id(default)].append(partial(_set_default, value, position))
                    for keyword, default in (value.__kwdefaults__ or {}).items():
                        setters[id(default)].append(partial(value.__kwdefaults__.__setitem__, keyword))
    return setters


def _set_static(owner, name, function):
    setattr(owner, name, staticmethod(function))


def _set_default(function, position, value):
    function.__defaults__ = (*function.__defaults__[:position], value, *function.__defaults__[position + 1 :])


@contextmanager
def replaced(stand_ins):
    """Put stand-ins in the place of functions or classes, given as a mapping from the originals."""
    holders = _holders()
    changes = [
        (put, original, stand_in)
        for original, stand_in in stand_ins.items()
        for put in (partial(setattr, inspect.getmodule(original), original.__name__), *holders[id(original)])
    ]
    try:
        for put, _, stand_in in changes:
            put(stand_in)
        yield
    finally:
        for put, original, _ in changes:
            put(original)
