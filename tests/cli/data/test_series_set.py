"""`series set --kind` against a node of an earlier version, which drops the field that it does not know."""

from types import SimpleNamespace

import pytest

from appliance.cli.data.series_descriptions import _describe
from appliance.errors import InvalidArgument
from raftberry.v1 import device_pb2
from raftberry_grpc.failures import NotServed


def earlier_node(_method, request):
    if not request.HasField("unit"):
        raise InvalidArgument("name", "the request sets and resets no field")
    return device_pb2.SetDescriptionResponse(series_count=1)


@pytest.mark.parametrize(
    ("unit", "outcome"), [(None, "nothing was changed"), ("kWh", "only the other fields")]
)
def test_a_kind_that_the_node_drops_is_an_error(unit, outcome):
    request = device_pb2.SetDescriptionRequest(sensor="s", metric="m", unit=unit, meter_kind="METER_KIND_NET")
    with pytest.raises(NotServed, match=f"a version without this kind: {outcome}"):
        _describe(SimpleNamespace(call=earlier_node), request, may_create=False)
