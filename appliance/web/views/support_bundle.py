"""Serves the support bundle as a download.

A process of its own makes the bundle through the local socket, with the code of `doctor --bundle`. So that work never
holds the node's interpreter lock.

Invariant: only an owner's own page gets it, and at most one such process runs.
"""

from __future__ import annotations

import asyncio
import json
import logging
import subprocess
from typing import Final

from starlette.requests import Request
from starlette.responses import Response

from appliance.api.server import UNIX_PREFIX
from appliance.errors import NotApplied, Overloaded
from appliance.host import container
from appliance.host.daemon_threads import in_daemon_thread
from appliance.host.journald import recent_log
from appliance.tools.supervisor import helper_environment, own_executable
from appliance.web.logins.sessions import require_owner
from appliance.web.process_info import ProcessInfo

log = logging.getLogger(__name__)

MAKING_S_MAX: Final = 100.0
"""Enough for a start on a busy Pi, and for the calls that wait in vain for a majority. A page waits a little longer."""


class SupportBundles:
    def __init__(self) -> None:
        self._making = asyncio.Lock()

    async def post(self, request: Request) -> Response:
        """Answer POST /api/v1/support-bundle: send an owner the bundle of this node."""
        require_owner(request)
        if self._making.locked():
            raise Overloaded("this node is making another support bundle; try again in a minute")
        async with self._making:
            bundle = await in_daemon_thread(_make, request.app.state.process_info, recent_log.text())
        return Response(bundle, headers={"cache-control": "no-store"}, media_type="application/gzip")


def _make(process_info: ProcessInfo, log_text: str) -> bytes:
    try:
        return subprocess.run(
            [*own_executable(), "bundle-for-node", f"--endpoint={UNIX_PREFIX}{process_info.local_socket}"],
            input=json.dumps({"configuration": process_info.configuration, "log": log_text}).encode(),
            stdout=subprocess.PIPE,
            env=helper_environment(),
            timeout=MAKING_S_MAX,
            check=True,
        ).stdout
    except (OSError, subprocess.SubprocessError) as error:
        log.warning("could not make a support bundle: reason=%s", error)
        command = f"{container.own_command()} doctor --bundle support.tar.gz"
        raise NotApplied(f"this node could not make the bundle; type `{command}` on it") from error
