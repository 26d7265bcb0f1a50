"""The trust in other programs' servers is the same on every version of Python."""

from __future__ import annotations

import ssl
from pathlib import Path
from unittest.mock import patch

import appliance
from appliance.util.tls_trust import client_context


def test_the_strict_checks_of_newer_pythons_are_off_and_the_others_on() -> None:
    strict = ssl.create_default_context()
    strict.verify_flags |= ssl.VERIFY_X509_STRICT
    with patch.object(ssl, "create_default_context", return_value=strict):
        context = client_context()
    assert not context.verify_flags & ssl.VERIFY_X509_STRICT
    assert (context.verify_mode, context.check_hostname) == (ssl.CERT_REQUIRED, True)


def test_no_other_module_takes_the_default_context() -> None:
    modules = Path(appliance.__file__).parent.rglob("*.py")
    assert [one.name for one in modules if "create_default_context" in one.read_text()] == ["tls_trust.py"]
