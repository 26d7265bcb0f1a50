"""Serves the dashboard's files from the package, be it a wheel, a zip or the frozen executable, and /ca.pem.

Invariant: only files that are below `static` when the node starts can be read, whatever path a request has. They are
kept in memory (some 500 KB, compressed to a third), so nothing is read from a disk while the node runs.

The page names its files below `assets/DIGEST/`, and browsers keep those for ever. A node answers only for its own
digest, so no cache ever has a file of one version under the path of another.
"""

from __future__ import annotations

import gzip
import hashlib
import posixpath
import re
from collections.abc import Iterator
from functools import cache
from importlib.resources import files
from importlib.resources.abc import Traversable
from typing import Final

from msgspec import Struct
from msgspec.structs import replace
from starlette.requests import Request
from starlette.responses import PlainTextResponse, Response

TYPES: Final = {
    ".html": "text/html; charset=utf-8",
    ".js": "text/javascript; charset=utf-8",
    ".css": "text/css; charset=utf-8",
    ".png": "image/png",
    ".svg": "image/svg+xml",
    ".txt": "text/plain; charset=utf-8",
    ".webmanifest": "application/manifest+json",
}
INDEX: Final = "index.html"
ENTRY: Final = "app.js"
_NO_FOLDER: Final = (
    "not found: the dashboard is at /. A proxy must remove its own path; in nginx, end both `location` and "
    "`proxy_pass` with a slash\n"
)
_IMPORT: Final = re.compile(r'^(?:import|export|}) .*?from "(\.[^"]+)";$', re.MULTILINE)
# The manifest keeps its place, because the addresses in it count from there.
_LINKED: Final = re.compile(rb'\b(src|href)="([^"]+\.(?:js|css|svg|png))"')

_ASK_AGAIN: Final = "no-cache"
_KEEP: Final = "max-age=31536000, immutable"


class StaticFile(Struct, frozen=True):
    """A file of the dashboard, kept compressed. It is decompressed for the rare client that does not accept gzip."""

    packed: bytes
    content_type: str
    tag: str
    cache_control: str = _ASK_AGAIN


@cache
def load_static() -> dict[str, StaticFile]:
    """Read and compress the dashboard's files, once, and return them by the path of their address.

    Each is also there at its path below `static`, where a home screen asks for the manifest and its icons.
    """
    contents = dict(_walk(files("appliance.web").joinpath("static"), ""))
    # With these links a browser asks for all modules of the first page at once, and not in one round trip per import.
    links = "".join(f'  <link rel="modulepreload" href="{path}">\n' for path in _imported(contents, ENTRY))
    index = contents[INDEX].replace(b"</head>", f"{links}</head>".encode())
    # Modules import each other by relative paths, so the page's links put all of them below the folder.
    folder = f"assets/{_digest(contents)}/"
    contents[INDEX] = _LINKED.sub(rb'\1="%b\2"' % folder.encode(), index)
    plain = {
        path: StaticFile(
            gzip.compress(content, compresslevel=6, mtime=0),
            TYPES[posixpath.splitext(path)[1]],
            f'"{hashlib.sha256(content).hexdigest()[:16]}"',
        )
        for path, content in contents.items()
    }
    kept = {
        folder + path: replace(file, cache_control=_KEEP) for path, file in plain.items() if path != INDEX
    }
    return plain | kept


def _digest(contents: dict[str, bytes]) -> str:
    digest = hashlib.sha256()
    for path, content in sorted(contents.items()):
        digest.update(f"{path}\0{len(content)}\0".encode() + content)
    return digest.hexdigest()[:16]


def _walk(folder: Traversable, prefix: str) -> Iterator[tuple[str, bytes]]:
    for item in folder.iterdir():
        if item.is_dir():
            yield from _walk(item, f"{prefix}{item.name}/")
        elif posixpath.splitext(item.name)[1] in TYPES:
            yield prefix + item.name, item.read_bytes()


def _imported(contents: dict[str, bytes], module: str) -> list[str]:
    """Return the paths of all JavaScript modules that `module` imports statically, directly or not."""
    found = [module]
    for path in found:
        for name in _IMPORT.findall(contents[path].decode()):
            if (imported := posixpath.normpath(posixpath.join(posixpath.dirname(path), name))) not in found:
                found.append(imported)
    return found[1:]


async def serve_static(request: Request) -> Response:
    """Answer GET with a file of the dashboard.

    All pages are one file, and the part of the URL after # selects the page.
    """
    found: StaticFile | None = request.app.state.static.get(request.path_params.get("path") or INDEX)
    if found is None:
        # The next node at this address may have the file, so no proxy may remember that this one has not.
        text = _NO_FOLDER if request.scope["path"].endswith("/") else "not found\n"
        return PlainTextResponse(text, 404, headers={"cache-control": "no-store"})
    headers = {"etag": found.tag, "cache-control": found.cache_control, "vary": "accept-encoding"}
    if request.headers.get("if-none-match") == found.tag:
        return Response(status_code=304, headers=headers)
    body = found.packed
    if "gzip" in request.headers.get("accept-encoding", ""):
        headers["content-encoding"] = "gzip"
    else:
        body = gzip.decompress(body)
    return Response(body, headers={**headers, "content-type": found.content_type})


async def get_authority(request: Request) -> Response:
    """Answer GET /ca.pem with the certificate of the cluster's CA, by which programs check the nodes."""
    if pem := request.app.state.process_info.authority_pem():
        return Response(pem, media_type="application/x-x509-ca-cert")
    return PlainTextResponse("this node is not encrypted, and has no certificate to check\n", 404)
