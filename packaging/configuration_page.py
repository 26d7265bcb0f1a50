"""Prints docs/reference/configuration.md: every key that the program knows, explained as in raftberry.toml(5).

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

This page lists all options of a node's config file. A node runs without any configuration. To change a default, set
its key in that file. This example sets `storage.size_max` and `storage.when_full`:

```toml
# /etc/raftberry/raftberry.toml
[storage]
size_max = "16GiB"
when_full = "drop_oldest"
```

After a change, run `sudo systemctl restart raftberry`. For keys marked with *, `sudo systemctl reload raftberry` is
enough. Without systemd, start the node again: SIGHUP stops it.

A node refuses to start with a key that it does not know.

A node reads its settings from these places. A later one overrides an earlier one:

1. `/etc/raftberry/raftberry.toml`
2. the files of `/etc/raftberry/conf.d`, in the order of their names
3. environment variables, such as `RAFTBERRY_STORAGE__SIZE_MAX`
4. the flags of `raftberry serve`

`man raftberry.toml` has the same explanations. `script/generate` makes this page, so don't edit it here.
"""

_DEFAULT: Final = re.compile(r"\s*Default: (.*?)\.(?=\s|$)")
_RELOADABLE: Final = " Reloadable."


def main() -> None:
    """Print the page."""
    texts = explained(MANUAL.read_text("utf-8"))
    print(LEAD)
    print("| key | default | meaning |\n|---|---|---|")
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
