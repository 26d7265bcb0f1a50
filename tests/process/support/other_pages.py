"""`python -m tests.process.support.other_pages ARGS` runs this tree with a dashboard whose style differs."""

from __future__ import annotations

from appliance.__main__ import main
from appliance.web.views import static_files

_walk = static_files._walk
static_files._walk = lambda *place: (
    (path, content + b"/* another version */" if path == "style.css" else content)
    for path, content in _walk(*place)
)

if __name__ == "__main__":
    main()
