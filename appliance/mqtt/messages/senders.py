"""Finds the identifiers in a message whose topic several devices may share.

An identifier keeps the other values of its object apart, by a series assignment. If it cannot, it is only recorded, so
that the node can report a topic on which devices mix.
"""

from __future__ import annotations

from typing import Final

from appliance.mqtt.messages.devices import SHELLY_EVENTS, assigning_identifier, sender_of
from appliance.mqtt.messages.item_labels import TAGS
from appliance.mqtt.messages.item_names import identifying_tags
from appliance.mqtt.messages.leaves import Leaf
from appliance.mqtt.messages.parsed import ParsedMessage
from appliance.mqtt.messages.payload_times import TIME_KEYS
from appliance.names.from_tags import shortened
from appliance.names.twins import DEVICE_BYTES_MAX
from appliance.state.descriptions.assignments import NO_ASSIGNMENT, Assignment

IDENTIFIERS_MAX: Final = 32
"""The most identifiers of a message that are kept for detecting mixed sensors."""


class Senders:
    """The identifiers of one message. Its methods record what they find in `found`."""

    __slots__ = ("_assigning", "_listed", "_topic", "can_assign", "tags_assignment")

    def __init__(self, topic: str, *, can_assign: bool) -> None:
        self._topic = topic
        self.can_assign = can_assign
        """Whether the cluster can record series assignments. If not, no identifier keeps values apart."""

        self.tags_assignment = NO_ASSIGNMENT
        """The assignment of the whole message, if it has tags that identify a device."""

        self._listed: list[tuple[str, str]] = []
        self._assigning: list[Leaf] = []

    def forget_leaves(self) -> None:
        self._listed.clear()
        self._assigning.clear()

    def note_tags(self, content: dict[str, object], found: ParsedMessage) -> None:
        """Assign the message to the device that its tags identify, if there is one."""
        if self.can_assign and (tags := identifying_tags(content)):
            self.tags_assignment = Assignment(shortened(",".join(tags.values()), DEVICE_BYTES_MAX))
            found.device_keys.update(tags)

    def note(self, leaf: Leaf, found: ParsedMessage) -> None:
        """Record a leaf's value if it identifies the sending device, unless it is a tag that keeps devices apart.

        The id of a Shelly's event is only an input's number.
        """
        if self.tags_assignment.device and leaf.path == f"{TAGS}.{leaf.key}":
            return
        if self.is_assigning(leaf):
            if len(self._assigning) < IDENTIFIERS_MAX:
                self._assigning.append(leaf)
            return
        kept = self._listed if leaf.is_optional else found.identifiers
        is_input = leaf.is_optional and leaf.key == "id" and self._topic.endswith(SHELLY_EVENTS)
        if len(kept) < IDENTIFIERS_MAX and not is_input and (sender := sender_of(leaf.key, leaf.value)):
            kept.append((leaf.path, sender))

    def is_assigning(self, leaf: Leaf) -> bool:
        """Return whether a leaf is an identifier that keeps the other values of its object apart."""
        return self.can_assign and not leaf.is_optional and bool(assigning_identifier(leaf.key, leaf.value))

    def note_listed(self, numbers: list[Leaf], found: ParsedMessage) -> None:
        """Record the identifiers in lists, unless the message has `numbers` outside them that are no times.

        Beside other numbers, a list names something else than the sender, such as its gateways.
        """
        if self._listed and all(leaf.key in TIME_KEYS for leaf in numbers):
            found.identifiers += self._listed

    def note_assigning(self, found: ParsedMessage) -> None:
        """Record the keys that keep values apart, and the identifiers that do not, as `meta.deviceId` beside `data`."""
        if not self._assigning:
            return
        devices = {assignment.device for assignment in found.assignments.values()}
        for leaf in self._assigning:
            if any(device.startswith(leaf.assignment.device) for device in devices):
                found.device_keys.add(leaf.key)
            else:
                found.identifiers.append((leaf.path, assigning_identifier(leaf.key, leaf.value)))
