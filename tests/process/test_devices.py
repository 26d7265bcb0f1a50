"""The command `series set` on a real node."""

from __future__ import annotations

from tests.process.support.client import write
from tests.process.support.nodes import Node

HALL = "zigbee2mqtt/Hall"


def test_series_set_changes_a_value_only_with_replace(node: Node) -> None:
    node.wait_status("store text", lambda status: status.stores_text)
    for metric in ("temperature", "humidity"):
        write(node, HALL, metric, [21])

    def set_series(*arguments: str, status: int = 0) -> None:
        node.command("series", "set", *arguments, status=status)

    set_series(HALL, "temperature", "--unit", "C")
    set_series(HALL, "temperature", "--unit", "K", status=5)
    set_series(HALL, "temp*", "--unit", "K", status=5)
    set_series(HALL, "temp*", "--unit", "K", "--name", "Air", "--replace")
    set_series(HALL, "temperature", "--unit", "C", status=5)
    set_series("none", "m", "--name", "N", status=4)
    set_series("new", "m", "--name", "Fresh air", "--unit", "ppm", "--label", "a=b")
    listed = node.rows("series", "list", "--search", "air")
    assert [(row["metric"], row["unit"], row["labels"]) for row in listed] == [
        ("m", "ppm", {"a": "b"}),
        ("temperature", "K", {}),
    ]
    assert node.row("latest", "--search", "hall air")["metric"] == "temperature"
    set_series(HALL, "*", "--reset", "all")
    node.command("latest", "--search", "air", status=4)
    node.command("device", "set", "none", "--hidden", status=4)
