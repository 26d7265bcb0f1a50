"""The checks of a replacement that come before the search for its devices."""

import pytest

from appliance.api.replacements import check_replacement
from appliance.errors import InvalidArgument
from appliance.limits import NAME_BYTES_MAX
from raftberry.v1.device_change_pb2 import Replacement


@pytest.mark.parametrize("field", ["old_series", "new_series"])
def test_a_name_that_is_too_long_for_any_series_is_refused_before_the_search(field):
    longest = f"{'s' * NAME_BYTES_MAX}/{'m' * NAME_BYTES_MAX}"
    check_replacement(Replacement(old_device="a", new_device="b", pairs=[{field: longest}]))
    with pytest.raises(InvalidArgument, match="402 bytes; at most 401"):
        check_replacement(Replacement(old_device="a", new_device="b", pairs=[{field: f"{longest}m"}]))
