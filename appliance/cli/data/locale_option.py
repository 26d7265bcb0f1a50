"""The type of the option that names a spreadsheet's language and country."""

from __future__ import annotations

import click

from appliance.tools.export.spreadsheet_locales import Marks, marks_of


class LocaleType(click.ParamType[Marks]):
    """A language, with or without a country."""

    name = "LOCALE"

    def convert(self, value: object, param: click.Parameter | None, ctx: click.Context | None) -> Marks:
        """Return the marks of a locale."""
        try:
            return value if isinstance(value, Marks) else marks_of(str(value))
        except ValueError as error:
            self.fail(str(error), param, ctx)
