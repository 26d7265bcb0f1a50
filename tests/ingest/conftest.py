import pytest

from tests.ingest.line_port import line_port


@pytest.fixture
async def port():
    async with line_port() as found:
        yield found
