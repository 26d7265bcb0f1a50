"""Reads tables of readings, as spreadsheets and loggers write them."""
