"""The program multiplies no matrices: the package carries a numpy without the library for that.

packaging/pyinstaller/no_blas.c ends a program that calls one of its functions.
"""

from __future__ import annotations

import ast
import re
from pathlib import Path

import pytest

HOUSE = Path(__file__).resolve().parents[2] / "appliance"
NEEDS_BLAS = {
    "linalg", "dot", "vdot", "inner", "matmul", "vecdot", "matvec", "vecmat", "tensordot", "einsum", "correlate",
    "convolve", "cov", "corrcoef", "polyfit",
}  # fmt: skip
"""The functions and array methods that numpy implements with BLAS or LAPACK."""


def linear_algebra(source: str) -> list[int]:
    """Find the lines that multiply matrices or vectors, or solve equations."""
    # Parsing is the cost, and few files have such a word. The formatter puts spaces around the operator.
    if not re.search(rf"@[ =]|\b({'|'.join(NEEDS_BLAS)})\b", source):
        return []
    return [
        node.lineno
        for node in ast.walk(ast.parse(source))
        if (isinstance(node, ast.Attribute) and node.attr in NEEDS_BLAS)
        or (isinstance(node, ast.BinOp | ast.AugAssign) and isinstance(node.op, ast.MatMult))
        or (
            isinstance(node, ast.ImportFrom)
            and (node.module or "").startswith("numpy")
            and (node.module == "numpy.linalg" or any(name.name in NEEDS_BLAS for name in node.names))
        )
    ]


@pytest.mark.parametrize(
    "source",
    [
        "left @ right",
        "left @= right",
        "np.dot(left, right)",
        "left.dot(right)",
        "numpy.linalg.norm(left)",
        "from numpy import einsum",
        "from numpy.linalg import norm",
    ],
)
def test_linear_algebra_is_recognised(source: str) -> None:
    assert linear_algebra(source) == [1]


@pytest.mark.slow
def test_the_program_calls_nothing_that_the_package_leaves_out() -> None:
    files = sorted(HOUSE.rglob("*.py"))
    assert files
    found = [
        f"{file.relative_to(HOUSE)}:{line}" for file in files for line in linear_algebra(file.read_text())
    ]
    assert found == [], "packaging/pyinstaller/no_blas.c would end the program here"
