"""Secrets in files that Windows has saved."""

from io import BytesIO

import pytest

from appliance.util.marked_text import first_line


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le", "utf-16-be"])
@pytest.mark.parametrize("end", ["", "\r", "\r\nmore\r\n"])
def test_a_marked_line_becomes_plain_utf8(encoding, end):
    assert first_line(BytesIO(f"\ufeff Ċü{end}".encode(encoding)), 100) == " Ċü".encode()


def test_other_bytes_stay():
    assert first_line(BytesIO(b"\xfc\0a\n"), 100) == b"\xfc\0a"
