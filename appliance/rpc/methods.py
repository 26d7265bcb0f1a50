"""The gRPC methods for clients, with their types and who may call them. The generated stubs have no annotations.

Invariant: a method is for operators only, and closed to pages, unless its line here says otherwise. This also holds
for a method without a line.
"""

from __future__ import annotations

from enum import Enum, auto
from typing import Final, Generic, TypeVar

from google.protobuf.message import Message

from api.v1 import key_value_pb2 as sample
from raftberry.v1 import access_pb2 as access
from raftberry.v1 import address_pb2 as address
from raftberry.v1 import alarm_pb2 as alarm
from raftberry.v1 import auto_forward_pb2 as auto_forward
from raftberry.v1 import backups_pb2 as backups
from raftberry.v1 import cluster_pb2 as cluster
from raftberry.v1 import correction_pb2 as correction
from raftberry.v1 import database_pb2 as database
from raftberry.v1 import device_change_pb2 as change
from raftberry.v1 import device_pb2 as device
from raftberry.v1 import forward_marks_pb2 as marks
from raftberry.v1 import forward_report_pb2 as forward_report
from raftberry.v1 import join_pb2 as join
from raftberry.v1 import key_value_pb2 as key_value
from raftberry.v1 import local_pb2 as local
from raftberry.v1 import login_pb2 as login
from raftberry.v1 import maintenance_pb2 as maintenance
from raftberry.v1 import mqtt_ignore_pb2 as ignore
from raftberry.v1 import mqtt_pb2 as mqtt
from raftberry.v1 import policy_pb2 as policy
from raftberry.v1 import price_pb2 as price
from raftberry.v1 import reading_pb2 as reading
from raftberry.v1 import view_pb2 as view
from raftberry.v1 import warning_pb2 as warning

Request = TypeVar("Request", bound=Message)
Response = TypeVar("Response", bound=Message)

_READS: Final = ("Get", "List", "Preview", "Query", "Watch", "Verify", "Backup")
"""Prefixes of the names of methods that only read."""


class Token(Enum):
    """The token that a method needs on the client port."""

    NONE = auto()
    ANY = auto()
    OPERATOR = auto()
    MUTE = auto()
    """An operator's, or one with the right to mute."""


class Page(Enum):
    """The pages of the dashboard that may call a method."""

    NONE = auto()
    OWNER = auto()
    READER = auto()
    """Every caller that may see the dashboard. The handler checks the caller's scopes, as it does for gRPC."""


class Method(Generic[Request, Response]):
    """The method that has this request and this response in their .proto file."""

    def __init__(
        self,
        request: type[Request],
        response: type[Response],
        token: Token = Token.OPERATOR,
        page: Page = Page.NONE,
    ) -> None:
        (service,) = request.DESCRIPTOR.file.services_by_name.values()
        (self.descriptor,) = (method for method in service.methods if method.input_type is request.DESCRIPTOR)
        assert self.descriptor.output_type is response.DESCRIPTOR
        self.request = request
        self.response = response
        self.token = token
        self.page = page
        self.name = f"{service.name}/{self.descriptor.name}"
        self.path = f"/{service.full_name}/{self.descriptor.name}"

    @property
    def is_read(self) -> bool:
        """True if the method changes nothing that its caller relies on, even if the call fails."""
        return self.descriptor.name.startswith(_READS)


# The services check the series and keys of a call with any token against its scopes.
WRITE = Method(reading.WriteRequest, reading.WriteResponse, Token.ANY)
STREAM_WRITE = Method(reading.StreamWriteRequest, reading.StreamWriteResponse, Token.ANY)
GET_LATEST = Method(reading.GetLatestRequest, reading.GetLatestResponse, Token.ANY, page=Page.READER)
QUERY = Method(reading.QueryRequest, reading.QueryResponse, Token.ANY)
WATCH = Method(reading.WatchRequest, reading.WatchResponse, Token.ANY)
LIST_SERIES = Method(reading.ListSeriesRequest, reading.ListSeriesResponse, Token.ANY, page=Page.READER)
SET_SERIES = Method(reading.SetSeriesRequest, reading.SetSeriesResponse, Token.ANY, page=Page.OWNER)
DELETE_SERIES = Method(reading.DeleteSeriesRequest, reading.DeleteSeriesResponse, page=Page.OWNER)
DELETE_READINGS = Method(reading.DeleteReadingsRequest, reading.DeleteReadingsResponse)
PREVIEW_DELETE = Method(reading.PreviewDeleteRequest, reading.PreviewDeleteResponse)
LIST_WARNINGS = Method(warning.ListWarningsRequest, warning.ListWarningsResponse, page=Page.OWNER)
GET_PRODUCER = Method(reading.GetProducerRequest, reading.GetProducerResponse, Token.ANY)

SET_DATABASE = Method(database.SetDatabaseRequest, database.SetDatabaseResponse)
LIST_DATABASES = Method(database.ListDatabasesRequest, database.ListDatabasesResponse, Token.ANY)
ADD_ORIGINS = Method(database.AddOriginsRequest, database.AddOriginsResponse, Token.ANY)

LIST_DESCRIPTIONS = Method(
    device.ListDescriptionsRequest, device.ListDescriptionsResponse, Token.ANY, page=Page.READER
)
LIST_DEVICES = Method(device.ListDevicesRequest, device.ListDevicesResponse, Token.ANY, page=Page.READER)
LIST_OWNER_FIELDS = Method(device.ListOwnerFieldsRequest, device.ListOwnerFieldsResponse)
SET_DESCRIPTION = Method(device.SetDescriptionRequest, device.SetDescriptionResponse, page=Page.OWNER)
SET_DEVICE = Method(device.SetDeviceRequest, device.SetDeviceResponse, page=Page.OWNER)

PREVIEW_REPLACEMENT = Method(
    change.PreviewReplacementRequest, change.PreviewReplacementResponse, page=Page.OWNER
)
REPLACE_DEVICE = Method(change.ReplaceDeviceRequest, change.ReplaceDeviceResponse, page=Page.OWNER)
LIST_DEVICE_CHANGES = Method(change.ListDeviceChangesRequest, change.ListDeviceChangesResponse)
APPLY_DEVICE_CHANGE = Method(
    change.ApplyDeviceChangeRequest, change.ApplyDeviceChangeResponse, page=Page.OWNER
)
UNDO_DEVICE_CHANGE = Method(change.UndoDeviceChangeRequest, change.UndoDeviceChangeResponse, page=Page.OWNER)

PUT = Method(key_value.PutRequest, key_value.PutResponse, Token.ANY, page=Page.OWNER)
GET = Method(key_value.GetRequest, key_value.GetResponse, Token.ANY, page=Page.OWNER)
DELETE = Method(key_value.DeleteRequest, key_value.DeleteResponse, Token.ANY, page=Page.OWNER)
TRANSACT = Method(key_value.TransactRequest, key_value.TransactResponse, Token.ANY, page=Page.OWNER)
LIST = Method(key_value.ListRequest, key_value.ListResponse, Token.ANY, page=Page.OWNER)
WATCH_KEYS = Method(key_value.KeyValueServiceWatchRequest, key_value.KeyValueServiceWatchResponse, Token.ANY)
ADD_MARKS = Method(marks.AddMarksRequest, marks.AddMarksResponse, Token.ANY)
LIST_MARKS = Method(marks.ListMarksRequest, marks.ListMarksResponse, Token.ANY)
CONFIRM_MARKS = Method(marks.ConfirmMarksRequest, marks.ConfirmMarksResponse, Token.ANY)
REPORT_FORWARD = Method(forward_report.ReportForwardRequest, forward_report.ReportForwardResponse, Token.ANY)

SET_ALARM = Method(alarm.SetAlarmRequest, alarm.SetAlarmResponse, page=Page.OWNER)
PREVIEW_ALARM = Method(alarm.PreviewAlarmRequest, alarm.PreviewAlarmResponse, page=Page.OWNER)
LIST_ALARMS = Method(alarm.ListAlarmsRequest, alarm.ListAlarmsResponse, Token.ANY, page=Page.READER)
DELETE_ALARM = Method(alarm.DeleteAlarmRequest, alarm.DeleteAlarmResponse, page=Page.OWNER)
MUTE_ALARM = Method(alarm.MuteAlarmRequest, alarm.MuteAlarmResponse, Token.MUTE, page=Page.OWNER)
TEST_ALARM_TARGET = Method(alarm.TestAlarmTargetRequest, alarm.TestAlarmTargetResponse, page=Page.OWNER)

SET_POLICY = Method(policy.SetPolicyRequest, policy.SetPolicyResponse, page=Page.OWNER)
GET_POLICY_FORECAST = Method(
    policy.GetPolicyForecastRequest, policy.GetPolicyForecastResponse, page=Page.OWNER
)
LIST_POLICIES = Method(policy.ListPoliciesRequest, policy.ListPoliciesResponse, page=Page.OWNER)
ADD_TIME_ZONE = Method(policy.AddTimeZoneRequest, policy.AddTimeZoneResponse)
DELETE_POLICY = Method(policy.DeletePolicyRequest, policy.DeletePolicyResponse, page=Page.OWNER)
CONFIRM_TIME = Method(policy.ConfirmTimeRequest, policy.ConfirmTimeResponse, page=Page.OWNER)

ADD_CORRECTION = Method(correction.AddCorrectionRequest, correction.AddCorrectionResponse, page=Page.OWNER)
LIST_CORRECTIONS = Method(
    correction.ListCorrectionsRequest, correction.ListCorrectionsResponse, Token.ANY, page=Page.READER
)
DELETE_CORRECTION = Method(
    correction.DeleteCorrectionRequest, correction.DeleteCorrectionResponse, page=Page.OWNER
)

SET_VIEW = Method(view.SetViewRequest, view.SetViewResponse, page=Page.OWNER)
LIST_VIEWS = Method(view.ListViewsRequest, view.ListViewsResponse, Token.ANY, page=Page.READER)
DELETE_VIEW = Method(view.DeleteViewRequest, view.DeleteViewResponse, page=Page.OWNER)
SET_PRICES = Method(price.SetPricesRequest, price.SetPricesResponse, page=Page.OWNER)
LIST_PRICES = Method(price.ListPricesRequest, price.ListPricesResponse, Token.ANY, page=Page.READER)

SET_BROKER = Method(mqtt.SetBrokerRequest, mqtt.SetBrokerResponse, page=Page.OWNER)
GET_BROKER = Method(mqtt.GetBrokerRequest, mqtt.GetBrokerResponse, page=Page.OWNER)
SET_MQTT_USERS = Method(mqtt.SetMqttUsersRequest, mqtt.SetMqttUsersResponse, page=Page.OWNER)
LIST_MQTT_USERS = Method(mqtt.ListMqttUsersRequest, mqtt.ListMqttUsersResponse, page=Page.OWNER)
DELETE_MQTT_USER = Method(mqtt.DeleteMqttUserRequest, mqtt.DeleteMqttUserResponse, page=Page.OWNER)
LIST_MQTT_CLIENTS = Method(mqtt.ListMqttClientsRequest, mqtt.ListMqttClientsResponse, page=Page.OWNER)
DELETE_MQTT_CLIENTS = Method(mqtt.DeleteMqttClientsRequest, mqtt.DeleteMqttClientsResponse, page=Page.OWNER)
LIST_RETAINED = Method(mqtt.ListRetainedRequest, mqtt.ListRetainedResponse, page=Page.OWNER)
DELETE_RETAINED = Method(mqtt.DeleteRetainedRequest, mqtt.DeleteRetainedResponse, page=Page.OWNER)
SET_MQTT_SOURCE = Method(mqtt.SetMqttSourceRequest, mqtt.SetMqttSourceResponse, page=Page.OWNER)
GET_MQTT_SOURCE = Method(mqtt.GetMqttSourceRequest, mqtt.GetMqttSourceResponse, page=Page.OWNER)
DELETE_MQTT_SOURCE = Method(mqtt.DeleteMqttSourceRequest, mqtt.DeleteMqttSourceResponse, page=Page.OWNER)
TAKE_MQTT_SESSION = Method(mqtt.TakeMqttSessionRequest, mqtt.TakeMqttSessionResponse)
SET_DISCOVERY_PREFIX = Method(
    mqtt.SetDiscoveryPrefixRequest, mqtt.SetDiscoveryPrefixResponse, page=Page.OWNER
)
GET_DISCOVERY_PREFIX = Method(
    mqtt.GetDiscoveryPrefixRequest, mqtt.GetDiscoveryPrefixResponse, page=Page.OWNER
)
SET_TOPIC_KEYS = Method(mqtt.SetTopicKeysRequest, mqtt.SetTopicKeysResponse)
LIST_TOPIC_KEYS = Method(mqtt.ListTopicKeysRequest, mqtt.ListTopicKeysResponse)
DELETE_TOPIC_KEYS = Method(mqtt.DeleteTopicKeysRequest, mqtt.DeleteTopicKeysResponse)

ADD_IGNORE_RULE = Method(ignore.AddIgnoreRuleRequest, ignore.AddIgnoreRuleResponse, page=Page.OWNER)
LIST_IGNORE_RULES = Method(ignore.ListIgnoreRulesRequest, ignore.ListIgnoreRulesResponse, page=Page.OWNER)
DELETE_IGNORE_RULE = Method(ignore.DeleteIgnoreRuleRequest, ignore.DeleteIgnoreRuleResponse, page=Page.OWNER)
PREVIEW_IGNORE_RULE = Method(
    ignore.PreviewIgnoreRuleRequest, ignore.PreviewIgnoreRuleResponse, page=Page.OWNER
)
GET_IGNORE_PROPOSAL = Method(
    ignore.GetIgnoreProposalRequest, ignore.GetIgnoreProposalResponse, page=Page.OWNER
)
DELETE_IGNORED_SERIES = Method(
    ignore.DeleteIgnoredSeriesRequest, ignore.DeleteIgnoredSeriesResponse, page=Page.OWNER
)

# Those that take any token show names and metrics of nodes, and no measured data.
GET_STATUS = Method(cluster.GetStatusRequest, cluster.GetStatusResponse, Token.ANY, page=Page.READER)
LIST_MEMBERS = Method(cluster.ListMembersRequest, cluster.ListMembersResponse, Token.ANY, page=Page.READER)
LIST_ENDPOINTS = Method(cluster.ListEndpointsRequest, cluster.ListEndpointsResponse, Token.ANY)
TRANSFER_LEADERSHIP = Method(cluster.TransferLeadershipRequest, cluster.TransferLeadershipResponse)
ADD_MEMBER = Method(cluster.AddMemberRequest, cluster.AddMemberResponse)
REMOVE_MEMBER = Method(cluster.RemoveMemberRequest, cluster.RemoveMemberResponse, page=Page.OWNER)
PROMOTE_MEMBER = Method(cluster.PromoteMemberRequest, cluster.PromoteMemberResponse, page=Page.OWNER)
DEMOTE_MEMBER = Method(cluster.DemoteMemberRequest, cluster.DemoteMemberResponse, page=Page.OWNER)
UPDATE_MEMBER = Method(cluster.UpdateMemberRequest, cluster.UpdateMemberResponse)
WATCH_EVENTS = Method(cluster.WatchEventsRequest, cluster.WatchEventsResponse, Token.ANY)
GET_CLUSTER_NAME = Method(
    cluster.GetClusterNameRequest, cluster.GetClusterNameResponse, Token.ANY, page=Page.READER
)
SET_CLUSTER_NAME = Method(cluster.SetClusterNameRequest, cluster.SetClusterNameResponse, page=Page.OWNER)
LIST_ARRIVALS = Method(cluster.ListArrivalsRequest, cluster.ListArrivalsResponse, page=Page.OWNER)

GET_ADDRESS = Method(address.GetAddressRequest, address.GetAddressResponse, Token.ANY, page=Page.READER)
SET_ADDRESS = Method(address.SetAddressRequest, address.SetAddressResponse, page=Page.OWNER)
DELETE_ADDRESS = Method(address.DeleteAddressRequest, address.DeleteAddressResponse, page=Page.OWNER)
TAKE_ADDRESS = Method(address.TakeAddressRequest, address.TakeAddressResponse)

CHECKPOINT = Method(maintenance.CheckpointRequest, maintenance.CheckpointResponse)
VERIFY = Method(maintenance.VerifyRequest, maintenance.VerifyResponse)
BACKUP = Method(maintenance.BackupRequest, maintenance.BackupResponse)
RECORD_BACKUP = Method(maintenance.RecordBackupRequest, maintenance.RecordBackupResponse, page=Page.OWNER)

CREATE_TOKEN = Method(access.CreateTokenRequest, access.CreateTokenResponse, page=Page.OWNER)
SET_TOKEN = Method(access.SetTokenRequest, access.SetTokenResponse)
LIST_TOKENS = Method(access.ListTokensRequest, access.ListTokensResponse, page=Page.OWNER)
REVOKE_TOKEN = Method(access.RevokeTokenRequest, access.RevokeTokenResponse, page=Page.OWNER)
CREATE_INVITE = Method(access.CreateInviteRequest, access.CreateInviteResponse, page=Page.OWNER)

# A joining machine proves inside the call that it has an invite; see docs/reference/security.md.
GET_AUTHORITY = Method(join.GetAuthorityRequest, join.GetAuthorityResponse, Token.NONE)
JOIN = Method(join.JoinRequest, join.JoinResponse, Token.NONE)

# Only the local socket serves LocalService, BackupService, AutoForwardService and LoginService. No page may make an
# owner's login.
OPEN = Method(local.OpenRequest, local.OpenResponse, page=Page.OWNER)
START_JOIN = Method(local.StartJoinRequest, local.StartJoinResponse)
GET_JOIN = Method(local.GetJoinRequest, local.GetJoinResponse)
CANCEL_JOIN = Method(local.CancelJoinRequest, local.CancelJoinResponse)
CONFIRM_MOVE = Method(local.ConfirmMoveRequest, local.ConfirmMoveResponse)
GET_NEWEST_STORED = Method(local.GetNewestStoredRequest, local.GetNewestStoredResponse)
GET_LOCK_TOKEN = Method(local.GetLockTokenRequest, local.GetLockTokenResponse)
SET_ALARM_TARGET = Method(local.SetAlarmTargetRequest, local.SetAlarmTargetResponse, page=Page.OWNER)
DELETE_ALARM_TARGET = Method(local.DeleteAlarmTargetRequest, local.DeleteAlarmTargetResponse, page=Page.OWNER)

GET_BACKUPS = Method(backups.GetBackupsRequest, backups.GetBackupsResponse, page=Page.OWNER)
START_BACKUPS = Method(backups.StartBackupsRequest, backups.StartBackupsResponse)
STOP_BACKUPS = Method(backups.StopBackupsRequest, backups.StopBackupsResponse)
SET_BACKUP_REMINDER = Method(
    backups.SetBackupReminderRequest, backups.SetBackupReminderResponse, page=Page.OWNER
)

GET_AUTO_FORWARD = Method(
    auto_forward.GetAutoForwardRequest, auto_forward.GetAutoForwardResponse, page=Page.OWNER
)
START_AUTO_FORWARD = Method(auto_forward.StartAutoForwardRequest, auto_forward.StartAutoForwardResponse)
STOP_AUTO_FORWARD = Method(auto_forward.StopAutoForwardRequest, auto_forward.StopAutoForwardResponse)

GET_DASHBOARD = Method(login.GetDashboardRequest, login.GetDashboardResponse, page=Page.OWNER)
CREATE_LOGIN = Method(login.CreateLoginRequest, login.CreateLoginResponse)
CREATE_DISPLAY_LOGIN = Method(
    login.CreateDisplayLoginRequest, login.CreateDisplayLoginResponse, page=Page.OWNER
)
LIST_LOGINS = Method(login.ListLoginsRequest, login.ListLoginsResponse, page=Page.OWNER)
END_LOGIN = Method(login.EndLoginRequest, login.EndLoginResponse, page=Page.OWNER)

SET_SAMPLE = Method(sample.SetValueRequest, sample.SetValueResponse, Token.ANY)
GET_SAMPLE = Method(sample.GetValueRequest, sample.GetValueResponse, Token.ANY)

METHODS: Final = tuple(method for method in globals().values() if isinstance(method, Method))
"""All methods above."""

PAGE_METHODS: Final = {method.name: method for method in METHODS if method.page is not Page.NONE}
"""The methods that pages may call, by SERVICE/METHOD."""

_FOR_DATA: Final = frozenset(method.path for method in METHODS if method.token is Token.ANY) - {
    SET_SERIES.path
}


def is_administrative(path: str) -> bool:
    """Return whether a method changes more than the readings and keys that a token's globs cover."""
    return path not in _FOR_DATA and not path.rpartition("/")[2].startswith(_READS)
