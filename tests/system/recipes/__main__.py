"""Runs the recipes one after the other on the same data. Raises AssertionError at the first that goes wrong."""

from __future__ import annotations

import argparse
import time

from tests.system.recipes.house import DiskHouse
from tests.system.recipes.manual import Manual
from tests.system.recipes.recipes import RECIPES, Recipes


def main() -> None:
    parser = argparse.ArgumentParser(prog="script/check recipes")
    parser.add_argument("recipes", nargs="*")
    parser.add_argument("--megabytes", type=int, default=500)
    options = parser.parse_intermixed_args()
    if unknown := set(options.recipes) - set(RECIPES):
        parser.error(f"there is no recipe {min(unknown)}, only {', '.join(RECIPES)}")
    with DiskHouse() as house:
        manual = Manual(house.results / "typed.txt")
        recipes = Recipes(house, manual, options.megabytes)
        for name, members in RECIPES.items():
            if name in (options.recipes or RECIPES):
                print(name, flush=True)
                began_s = time.time()
                recipes.arrange(members)
                getattr(recipes, name)()
                print(
                    f"  all {recipes.check():,} readings are there, after {time.time() - began_s:.0f} s",
                    flush=True,
                )
    assert options.recipes or not manual.untyped, f"never typed: {sorted(manual.untyped)}"


if __name__ == "__main__":
    main()
