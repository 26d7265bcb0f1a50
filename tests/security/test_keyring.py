"""The keys and certificates in a data directory."""

from appliance.model import ClusterId, MemberId
from appliance.security.keyring import Keyring

NODE = {"cluster_id": ClusterId(7), "member_id": MemberId(1), "name": "a", "hosts": ["a.local"]}


def test_the_end_of_the_certificate_is_known_once_there_is_one(tmp_path):
    keyring = Keyring(tmp_path)
    keyring.found(ClusterId(7))
    assert keyring.not_after is None
    keyring.ensure(**NODE)
    assert Keyring(tmp_path).not_after == keyring.certificate.not_valid_after_utc
