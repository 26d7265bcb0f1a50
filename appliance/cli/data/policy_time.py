"""policy confirm-time: the owner says that the cluster's date is right, so that retention need not wait for it."""

from __future__ import annotations

import click

from appliance.cli.common import connect, connection_options, note, output_option
from appliance.cli.data.policy_forecast import note_forecast
from appliance.cli.output import Row, emit_one
from appliance.cli.questions import confirm
from appliance.errors import ConditionFailed, InvalidArgument
from appliance.rpc.methods import CONFIRM_TIME, GET_POLICY_FORECAST
from appliance.times.text import Instant, format_local_time
from appliance.util.units import Duration
from raftberry.v1 import policy_pb2


@click.command(name="confirm-time")
@click.option("--yes", is_flag=True, help="Do not ask.")
@connection_options
@output_option
def confirm_time(yes: bool, endpoints: tuple[str, ...], timeout: Duration, output: str) -> None:
    """Confirm the cluster's date, so that policies drop the readings that are too old by it.

    Policies count only the time for which the cluster has run, so that a wrong clock deletes nothing. After a long
    outage they wait for this command. It first shows the date, and how many readings will be deleted. Then it asks.

    \b
    Example: raftberry policy confirm-time
    """
    with connect(endpoints, timeout) as connection:
        try:
            found = connection.call(
                GET_POLICY_FORECAST, policy_pb2.GetPolicyForecastRequest(confirms_time=True)
            )
        except InvalidArgument as error:
            # An older node does not know the field, and misses the policy.
            raise ConditionFailed(
                "this node is too old to confirm the date: nothing was changed; upgrade every node"
            ) from error
        keeper = "a time server keeps it" if found.is_time_synchronized else "no time server keeps it"
        note(f"the cluster's time is {format_local_time(round(found.time_unix_nano, -9), None)}; {keeper}")
        if not note_forecast(found):
            note("no reading is too old by that time")
        if not yes:
            confirm("Is that time right?")
        request = policy_pb2.ConfirmTimeRequest(time_unix_nano=found.time_unix_nano)
        response = connection.call(CONFIRM_TIME, request, is_repeatable=True)
    row: Row = {"confirmed": Instant(found.time_unix_nano), "index": response.index, "term": response.term}
    emit_one(row, output)
