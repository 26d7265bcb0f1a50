"""Prints raftberry(1) from the commands themselves, so that the page cannot say anything else.

Called by script/build-deb.
"""

from __future__ import annotations

import click

from appliance.cli.machine.version import installed_version
from appliance.cli.main import COMMANDS, cli

FILES = """\
.SH EXIT STATUS
0 ok, 1 error, 2 usage, 3 no quorum or no node reachable, 4 not found, 5 conflict.
.SH ENVIRONMENT
.TP
.B RAFTBERRY_ENDPOINTS
Nodes to talk to, HOST:PORT separated by commas. Default: 127.0.0.1:7440.
.TP
.B RAFTBERRY_TRACEBACK
Show a trace instead of one line when a command fails.
.SH FILES
.I /etc/raftberry/raftberry.toml
.br
.I /var/lib/raftberry
.br
.I /usr/share/doc/raftberry/docs
The manual. script/install puts it below /usr/local.
.br
.I /usr/lib/raftberry
The libraries of the executable, which the package unpacks when it is installed.
.br
.I /dev/shm
Without that folder, the executable unpacks itself there at each start. It must then not be mounted noexec.
.SH SERVICE
.nf
systemctl status raftberry                 role, term, leader, readings per second, what is wrong
systemctl reload raftberry                 log level and quotas
journalctl \\-u raftberry                    one event, one line
journalctl RAFTBERRY_EVENT=became_leader   every key=value of a line is a field
.fi
.SH SEE ALSO
.BR raftberry.toml (5),
.BR systemctl (1),
.BR journalctl (1)
"""


def main() -> None:
    """Print the page in the format of man(7)."""
    print(f'.TH RAFTBERRY 1 "" "Raftberry {installed_version()}" "Raftberry"')
    print(".SH NAME\nraftberry \\- sensor readings on a small cluster")
    print(".SH SYNOPSIS\n.B raftberry\n.I COMMAND\n.RI [ OPTIONS ]")
    print(".SH DESCRIPTION")
    print(
        ".B raftberry\nruns the nodes of a cluster and talks to them. Acknowledged means: on disk on a majority."
    )
    print(".SH COMMANDS")
    with click.Context(cli, info_name="raftberry") as context:
        for name in COMMANDS:
            command = cli.get_command(context, name)
            assert command is not None
            describe(command, f"raftberry {name}", context)
    print(FILES, end="")


def describe(command: click.Command, path: str, parent: click.Context) -> None:
    """Describe a command with its options, then its subcommands."""
    with click.Context(command, info_name=path, parent=parent) as context:
        usage = " ".join(command.collect_usage_pieces(context))
        print(f".SS {quote(path)} {quote(usage)}")
        print_help(command.help or "")
        for parameter in command.get_params(context):
            record = parameter.get_help_record(context)
            if record is not None and "--help" not in record[0]:
                print(f".TP\n.B {quote(record[0])}\n{quote(' '.join(record[1].split()))}")
        if isinstance(command, click.Group):
            for name in command.list_commands(context):
                child = command.get_command(context, name)
                assert child is not None
                describe(child, f"{path} {name}", context)


def print_help(text: str) -> None:
    """Print the paragraphs of a help text. A paragraph after \\b keeps its line breaks."""
    for paragraph in text.split("\n\n"):
        if paragraph.startswith("\b"):
            print(".PP\n.nf")
            print("\n".join(quote(line) for line in paragraph.splitlines()[1:]))
            print(".fi")
        else:
            print(f".PP\n{quote(' '.join(paragraph.split()))}")


def quote(text: str) -> str:
    """Escape text for man(7)."""
    escaped = text.replace("\\", "\\e").replace("-", "\\-")
    return f"\\&{escaped}" if escaped.startswith((".", "'")) else escaped


if __name__ == "__main__":
    main()
