"""Prints docs/configuration.md: every key that the program knows, explained as in raftberry.toml(5).

Called by script/generate.
"""

from __future__ import annotations

import re
import shlex
from pathlib import Path
from typing import Final

import msgspec

from appliance.config.load import SECTIONS

MANUAL: Final = Path(__file__).parent / "man" / "raftberry.toml.5"

LEAD: Final = """\
# Configuration

Made from the program by `script/generate`; don't edit it here. `man raftberry.toml` says the same.

```toml
# /etc/raftberry/raftberry.toml
[storage]
size_max = "16GiB"
when_full = "drop_oldest"
```

Later wins: `/etc/raftberry/raftberry.toml`, the files of `/etc/raftberry/conf.d` by name, `RAFTBERRY_STORAGE__SIZE_MAX`
and the like from the environment, flags of `raftberry serve`. A node does not start with a key that it does not know.

After a change: `sudo systemctl restart raftberry`. For keys with a * `sudo systemctl reload raftberry` is enough.
"""

_DEFAULT: Final = re.compile(r"\s*Default: (.*?)\.(?=\s|$)")
_RELOADABLE: Final = " Reloadable."


def main() -> None:
    """Print the page."""
    texts = explained(MANUAL.read_text("utf-8"))
    print(LEAD)
    print("| key | default | |\n|---|---|---|")
    for section, kind in SECTIONS.items():
        for field in msgspec.structs.fields(kind):
            key = f"{section}.{field.encode_name}"
            text, default = split_default(texts[key])
            mark = " *" if text.endswith(_RELOADABLE) else ""
            print(f"| `{key}`{mark} | {default} | {text.removesuffix(_RELOADABLE)} |")


def explained(manual: str) -> dict[str, str]:
    """Return the text of each key in the manual page, as Markdown."""
    options = manual.partition(".SH OPTIONS\n")[2].partition("\n.SH ")[0]
    found = {}
    for item in options.split(".TP\n")[1:]:
        names, _, text = item.partition("\n")
        words = " ".join(plain(line) for line in text.splitlines())
        found |= dict.fromkeys(re.findall(r"\w+\.\w+", names), words)
    return found


def split_default(text: str) -> tuple[str, str]:
    """Return the text without its default, and the default."""
    found = _DEFAULT.search(text)
    assert found, f"no default: {text}"
    return text[: found.start()] + text[found.end() :], found[1]


def plain(line: str) -> str:
    """Convert a line of man(7) to Markdown. Bold text becomes code."""
    if not line.startswith("."):
        return line.replace("\\-", "-")
    macro, *words = shlex.split(line[1:])
    if macro == "B":
        return f"`{' '.join(words)}`"
    assert macro == "BR", f"unknown macro: {line}"
    return "".join(f"`{word}`" if at % 2 == 0 else word for at, word in enumerate(words))


if __name__ == "__main__":
    main()
