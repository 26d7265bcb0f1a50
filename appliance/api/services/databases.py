"""raftberry.v1.DatabaseService: InfluxDB's databases that are kept apart, and imported origins. Loop thread."""

from __future__ import annotations

from appliance.api.access import present_caller
from appliance.api.calls import Context, Service, deadline_ns, read_barrier
from appliance.api.repeatable import commit_if_changed
from appliance.errors import InvalidArgument
from appliance.limits import ORIGINS_PER_REQUEST_MAX
from appliance.names.buckets import Bucket, prefixed
from appliance.names.from_tags import series_name
from appliance.names.origins import FIELD_TYPES, encode_source, with_field
from appliance.names.spelling import composed, kept_name
from appliance.names.twins import writer_of
from appliance.node.standby import AnyNode
from appliance.node.yielding import maybe_yield
from raftberry.internal.v1.command_pb2 import AddOrigins, Operation
from raftberry.internal.v1.settings_pb2 import ChangeSettings, SeparatedDatabase
from raftberry.v1 import database_pb2


class DatabaseService(Service):
    descriptor = database_pb2.DESCRIPTOR.services_by_name["DatabaseService"]

    def __init__(self, node: AnyNode) -> None:
        self._node = node

    async def SetDatabase(
        self, request: database_pb2.SetDatabaseRequest, context: Context
    ) -> database_pb2.SetDatabaseResponse:
        wanted = request.database
        change = SeparatedDatabase(name=wanted.name, policy=wanted.policy, prefix=composed(wanted.prefix))
        operation = Operation(change_settings=ChangeSettings(set_database=change))
        result = await commit_if_changed(self._node, operation, deadline_ns(context))
        return database_pb2.SetDatabaseResponse(**result)

    async def ListDatabases(
        self, _request: database_pb2.ListDatabasesRequest, context: Context
    ) -> database_pb2.ListDatabasesResponse:
        await read_barrier(self._node, context)
        return database_pb2.ListDatabasesResponse(
            databases=[
                database_pb2.Database(name=bucket.database, policy=bucket.policy, prefix=prefix)
                for bucket, prefix in sorted(self._node.state.settings.separated.items())
            ]
        )

    async def AddOrigins(
        self, request: database_pb2.AddOriginsRequest, context: Context
    ) -> database_pb2.AddOriginsResponse:
        if not 0 < len(request.origins) <= ORIGINS_PER_REQUEST_MAX:
            raise InvalidArgument("origins", f"a request has 1 to {ORIGINS_PER_REQUEST_MAX}")
        caller = present_caller()
        await read_barrier(self._node, context)
        prefixes = {"", *self._node.state.settings.separated.values()}
        added = AddOrigins()
        for one in request.origins:
            origin = one.origin
            if origin.field_type not in FIELD_TYPES or one.prefix not in prefixes:
                raise InvalidArgument(
                    "origins", "each has a field_type, and no prefix but that of a database"
                )
            # The origin names its series, so a token cannot make its own series answer for those of others.
            sensor, metric = series_name(origin.measurement, origin.tags, origin.field)
            sensor, metric = kept_name(self._node.state.keeps_spelling, prefixed(one.prefix, sensor), metric)
            caller.check_write(sensor, metric)
            source = encode_source(origin.measurement, tuple(sorted(origin.tags.items())))
            added.origins.add(
                sensor=sensor,
                metric=metric,
                origin=with_field(source, origin.field, FIELD_TYPES[origin.field_type]),
                last_unix_nano=one.last_time_unix_nano,
                writer=writer_of(Bucket(one.database)) if one.database else "",
            )
            await maybe_yield()
        outcome = await self._node.commit(Operation(add_origins=added), deadline_ns=deadline_ns(context))
        return database_pb2.AddOriginsResponse(index=outcome.index, term=outcome.term)
