"""`python -P quick_retention.py ARGS` runs the version on PYTHONPATH, with policies applied twice a second."""

from __future__ import annotations

import runpy
from functools import partialmethod

from appliance.node.options import NodeOptions

if __name__ == "__main__":
    NodeOptions.__init__ = partialmethod(NodeOptions.__init__, retention_interval_ns=500_000_000)  # type: ignore[assignment,method-assign]
    runpy.run_module("appliance", run_name="__main__")
