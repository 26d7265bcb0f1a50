import pytest

from appliance.ingest import appender
from appliance.ingest.influx import handler
from appliance.times.nanoseconds import SECOND_NS
from tests.ingest.line_port import line_port


@pytest.fixture(autouse=True)
def patient_writes(monkeypatch):
    """Let a write outlast a busy machine, and try again at once."""
    monkeypatch.setattr(handler, "STORE_NS", 120 * SECOND_NS)
    monkeypatch.setattr(appender, "RETRY_S", 0)


@pytest.fixture
async def port():
    async with line_port() as found:
        yield found
