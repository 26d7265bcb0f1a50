"""`python -m tests.process.support.next_version ARGS` runs this tree as if it were the next version.

It has another version number and one feature level more, which deleting keys requires.
"""

from __future__ import annotations

import appliance
from appliance import features

appliance.__version__ = "99.0.0"
features.LEVEL += 1  # type: ignore[misc]

# Imported after the change, because the state machine takes the level as a default when it is imported.
from appliance.__main__ import main  # noqa: E402
from appliance.replication.membership.feature_levels import REQUIREMENTS, Requirement  # noqa: E402

REQUIREMENTS["delete"] = (Requirement(features.LEVEL, "deleting a key"),)

if __name__ == "__main__":
    main()
