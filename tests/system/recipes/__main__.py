"""Runs the recipes one after the other on the same data. Raises AssertionError at the first that goes wrong."""

from __future__ import annotations

import argparse
import time
from typing import Final

from tests.system.recipes.from_secret import SECRET_RECIPES, SecretRecipes
from tests.system.recipes.house import DiskHouse
from tests.system.recipes.manual import Manual, Passage
from tests.system.recipes.recipes import RECIPES, Recipes
from tests.system.recipes.successors import SUCCESSOR_RECIPES, SuccessorRecipes

INVITED_PASSAGES: Final = (
    Passage("run/backups.md", "Take a backup"),
    Passage("run/failures.md", "Replace a node"),
    Passage("run/repairs.md", "Damaged data", "A new router"),
)
SECRET_PASSAGES: Final = (Passage("run/provisioning.md", "Replace or add a device"),)


def main() -> None:
    parser = argparse.ArgumentParser(prog="script/check recipes")
    parser.add_argument("recipes", nargs="*")
    parser.add_argument("--megabytes", type=int, default=500)
    options = parser.parse_intermixed_args()
    invited = RECIPES | SUCCESSOR_RECIPES
    known = invited | SECRET_RECIPES
    if unknown := set(options.recipes) - set(known):
        parser.error(f"there is no recipe {min(unknown)}, only {', '.join(known)}")
    for folder, kind, table, passages in (
        ("invited", SuccessorRecipes, invited, INVITED_PASSAGES),
        ("secret", SecretRecipes, SECRET_RECIPES, SECRET_PASSAGES),
    ):
        chosen = [name for name in table if name in (options.recipes or known)]
        if not chosen:
            continue
        with DiskHouse(f"recipes/{folder}") as house:
            manual = Manual(house.results / "typed.txt", passages)
            recipes = kind(house, manual, options.megabytes)
            for name in chosen:
                _run(recipes, name, table[name])
        assert len(chosen) < len(table) or not manual.untyped, f"never typed: {sorted(manual.untyped)}"


def _run(recipes: Recipes, name: str, members: tuple[str, ...]) -> None:
    print(name, flush=True)
    began_s = time.time()
    recipes.arrange(members)
    getattr(recipes, name)()
    print(f"  all {recipes.check():,} readings are there, after {time.time() - began_s:.0f} s", flush=True)


if __name__ == "__main__":
    main()
