"""The dashboard's files: all there, nothing from elsewhere, nothing that the policy would stop."""

from __future__ import annotations

import gzip
import re
from pathlib import Path

import pytest

from appliance import limits
from appliance.web.views import static_files
from appliance.web.views.home import TextLimits
from appliance.web.views.static_files import load_static

STATIC = Path(__file__).resolve().parents[2] / "appliance" / "web" / "static"
OURS = [
    path
    for path in sorted(STATIC.rglob("*"))
    if path.suffix in {".js", ".css", ".html"} and path.parent.name != "vendor"
]
VENDORED = {
    "htm.js": "htm/dist/htm.mjs",
    "htm-LICENSE.txt": "htm/LICENSE",
    "preact.js": "preact/dist/preact.mjs",
    "preact-hooks.js": "preact/hooks/dist/hooks.mjs",
    "preact-LICENSE.txt": "preact/LICENSE",
    "uPlot.js": "uplot/dist/uPlot.iife.min.js",
    "uPlot.css": "uplot/dist/uPlot.min.css",
    "uPlot-LICENSE.txt": "uplot/LICENSE",
}
SIZE_MAX = 900_000


def read(path: Path) -> str:
    return path.read_text("utf-8")


def imports_of(path: Path, keyword: str) -> set[str]:
    """Return the modules that a file names after a keyword, as paths below STATIC."""
    named = re.findall(rf'(?:{keyword})"(\.\.?/[^"]+)"', read(path))
    return {(path.parent / name).resolve().relative_to(STATIC).as_posix() for name in named}


@pytest.mark.parametrize("path", OURS, ids=lambda path: path.name)
def test_a_page_names_no_other_host(path: Path) -> None:
    text = read(path).replace("http://www.w3.org/2000/svg", "")
    if path.name == "target-kinds.js":
        # The node sends messages to these. The page only hands their addresses to it.
        text = re.sub(r"https://(ntfy\.sh|api\.telegram\.org|api\.pushover\.net)\b", "", text)
    assert not re.findall(r"(?:https?:)?//[a-z0-9-]+\.[a-z]", text)


@pytest.mark.parametrize("path", OURS, ids=lambda path: path.name)
def test_nothing_is_made_of_markup_in_strings(path: Path) -> None:
    assert not re.findall(
        r"[iI]nnerHTML|outerHTML|insertAdjacentHTML|document\.write|\beval\(|new Function", read(path)
    )


def test_no_address_leaves_the_path_under_which_a_proxy_serves_the_page() -> None:
    absolute = r"""(?:\b(?:fetch|download|EventSource|Worker|url)\(|(?:href|src)=(?:\$\{)?)["`]?/|["`]/#"""
    assert [path.name for path in OURS if re.search(absolute, read(path))] == []


def test_a_module_that_fails_to_come_on_demand_loads_the_nodes_own_page() -> None:
    awaited = [found for path in OURS for found in re.findall(r'await import\("[^"]+"\)\S*', read(path))]
    assert awaited
    assert [found for found in awaited if ").catch(reloadIfOutdated)" not in found] == []


def test_the_page_has_no_inline_script_or_style() -> None:
    text = read(STATIC / "index.html")
    assert not re.findall(r"<style|\sstyle=|\son[a-z]+=|<script(?![^>]*\ssrc=)", text)


def test_every_module_and_file_that_is_named_is_there() -> None:
    files = load_static()
    for path in OURS:
        named = imports_of(path, r"from |import |import\(")
        if path.suffix == ".html":
            named |= set(re.findall(r'(?:src|href)="([^"#][^"]*)"', read(path)))
        assert named <= files.keys(), path.name


def test_the_page_asks_at_once_for_the_modules_of_home_and_for_no_other_page() -> None:
    index = gzip.decompress(load_static()["index.html"].packed).decode()
    linked = set(re.findall(r'<link rel="modulepreload" href="assets/\w+/([^"]+)">', index))
    assert {"home/home.js", "format.js", "vendor/preact.js", "vendor/preact-hooks.js"} <= linked
    assert not {"chart/chart.js", "vendor/uPlot.js"} & linked


@pytest.mark.slow  # It needs node_modules.
@pytest.mark.parametrize("name", VENDORED)
def test_a_library_is_the_one_that_package_json_names(name: str) -> None:
    # A browser finds no module by the name of its package.
    original = read(STATIC.parents[2] / "node_modules" / VENDORED[name]).replace('"preact"', '"./preact.js"')
    # uPlot's small build is no module.
    export = "export { uPlot as default };\n" if name == "uPlot.js" else ""
    assert read(STATIC / "vendor" / name) == original.split("//# sourceMappingURL")[0] + export
    assert f"vendor/{name}" in load_static()


def test_every_decision_of_consensus_is_explained() -> None:
    """Check the decisions of consensus only. For other events the page has default words."""
    sources = [path.read_text("utf-8") for path in (STATIC.parents[1] / "consensus").glob("*.py")]
    recorded = {kind for text in sources for kind in re.findall(r'\brecord\(\s*"([a-z_]+)"', text)}
    recorded |= {
        "became_leader",
        "became_candidate",
        "became_follower",
        "granted_pre_vote",
        "refused_pre_vote",
    }
    explained = set(re.findall(r"^  ([a-z_]+): \[", read(STATIC / "raft/explain.js"), re.MULTILINE))
    assert {"granted_vote", "configured"} <= recorded
    assert recorded <= explained, "a new kind of event: say what it means in static/raft/explain.js, in KINDS"


def test_the_dashboards_files_are_small() -> None:
    # No page waits for the icons of a home screen.
    paths = [path for path in load_static() if not path.startswith("assets/") and not path.endswith(".png")]
    assert sum((STATIC / path).stat().st_size for path in paths) < SIZE_MAX


async def test_a_file_that_is_known_already_is_not_sent_again(http) -> None:
    first = await http.get("/app.js")
    assert first.headers["content-encoding"] == "gzip"
    again = await http.get("/app.js", headers={"if-none-match": first.headers["etag"]})
    plain = await http.get("/app.js", headers={"accept-encoding": "identity"})
    assert (again.status_code, again.content) == (304, b"")
    assert plain.text == first.text == read(STATIC / "app.js")


async def test_browsers_keep_only_the_files_of_the_nodes_own_version(http) -> None:
    page = await http.get("/")
    linked = set(re.findall(r'(?:src|href)="([^"]+)"', page.text)) - {"app.webmanifest"}
    (folder,) = {re.match(r"assets/\w+/|", path)[0] for path in linked}
    for path in linked:
        kept, plain = await http.get(f"/{path}"), await http.get(f"/{path.removeprefix(folder)}")
        assert kept.content == plain.content == (STATIC / path.removeprefix(folder)).read_bytes()
        assert kept.headers["cache-control"] == "max-age=31536000, immutable"
        assert plain.headers["cache-control"] == page.headers["cache-control"] == "no-cache"
    for path in ("assets/0123456789abcdef/app.js", folder, f"{folder}index.html"):
        refused = await http.get(f"/{path}")
        assert (refused.status_code, refused.headers["cache-control"]) == (404, "no-store")


def test_the_folder_changes_with_any_file_and_with_nothing_else(monkeypatch: pytest.MonkeyPatch) -> None:
    def page_of(files: dict[str, bytes]) -> str:
        monkeypatch.setattr(static_files, "_walk", lambda *_: files.items())
        return load_static.__wrapped__()["index.html"].tag

    start = {"index.html": b'<script src="app.js">', "app.js": b""}
    others = [{"a.js": b"1", "b.js": b""}, {"a.js": b"2", "b.js": b""}, {"a.js": b"", "b.js": b"1"}]
    others += [{"a.js": b"1", "c.js": b""}]
    assert len({page_of(start | files) for files in others}) == len(others)
    assert page_of(start | others[0]) == page_of(others[0] | start)


def test_the_forms_of_series_and_devices_check_the_limits_of_the_node() -> None:
    assert TextLimits().name == limits.NAME_BYTES_MAX == limits.DISPLAY_NAME_BYTES_MAX
    assert TextLimits().unit == limits.UNIT_BYTES_MAX
