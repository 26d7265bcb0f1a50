"""Writes readings as CSV files, for `import` or for a spreadsheet."""
