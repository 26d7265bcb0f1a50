"""Groups of columns that have their own times, as the header or the rows of a table show them."""
