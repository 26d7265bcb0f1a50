"""The name of a series, as every input protocol passes it on."""

from __future__ import annotations

Series = tuple[str, str]
"""Sensor and metric."""
