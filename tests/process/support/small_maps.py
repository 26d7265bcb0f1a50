"""`python -m tests.process.support.small_maps ARGS` runs this tree with a store's map of 8 MiB, whatever its quota.

It also keeps no log for absent members, as short_log.py does.
"""

from __future__ import annotations

from appliance.limits import MIB
from appliance.storage import lmdb_maps
from appliance.storage.lmdb_store import LmdbStore
from tests.process.support import short_log

MAP_BYTES = 8 * MIB


def main() -> None:
    open_store = LmdbStore.open
    LmdbStore.open = lambda parent, **options: open_store(parent, **options | {"map_bytes": MAP_BYTES})
    # A checkpoint is not scaled down as much as the map.
    lmdb_maps.HEADROOM_PART = 1
    short_log.main()


if __name__ == "__main__":
    main()
