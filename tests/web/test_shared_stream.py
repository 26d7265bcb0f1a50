"""Ten tabs share one stream, in a model of a browser with six connections."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.web.page_scripts import run_script

pytestmark = pytest.mark.slow

SCRIPT = """
const [sources, channels, posted] = [new Set(), new Set(), []];
const member = (all) => class extends EventTarget {
  constructor() { super(); all.add(this); }
  close() { all.delete(this); }
  postMessage(data) { for (const other of all) if (other !== this) posted.push([other, data]); }
};
Object.assign(globalThis, { EventSource: member(sources), BroadcastChannel: member(channels), location: {} });
globalThis.addEventListener = (...words) => document.addEventListener(...words);
const { SharedStream } = await import("./shared-stream.js");
const tabs = Array.from({ length: 10 }, () => {
  const tab = (globalThis.document = Object.assign(new EventTarget(), { heard: [] }));
  const hear = (data) => tab.heard.push(data);
  return Object.assign(tab, { stream: new SharedStream("live", { observation: hear, error: hear }) });
});
function send(type, data) {
  for (const source of [...sources].slice(0, 6)) source.dispatchEvent(new MessageEvent(type, { data }));
  for (const [channel, data] of posted.splice(0)) channel.dispatchEvent(new MessageEvent("message", { data }));
}
const settle = () => tabs.forEach(() => send("observation", "early"));
settle();
const [holder] = tabs.splice(tabs.findIndex((tab) => tab.stream.source), 1);
const suspend = () => [holder.stream.channel.close(), holder.stream.source?.close()];
ACTION;
settle();
const streamCount = sources.size;
send("observation", "late");
send("error", "end");
const answer = () => [streamCount, sources.size, tabs.map((tab) => tab.heard.slice(-3))];
"""


@pytest.mark.parametrize(
    "action",
    [
        "",
        "holder.stream.close()",
        "holder.dispatchEvent(new Event('pagehide')); suspend()",
        "holder.dispatchEvent(new Event('freeze')); suspend()",
        "suspend(); tabs[0].dispatchEvent(new Event('visibilitychange'))",
    ],
)
def test_all_tabs_hear_one_stream_and_its_end_whatever_its_holder_does(tmp_path: Path, action: str) -> None:
    assert run_script(tmp_path, SCRIPT.replace("ACTION", action)) == [1, 0, [["early", "late", "end"]] * 9]
