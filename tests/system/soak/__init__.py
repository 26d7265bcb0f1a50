"""`script/check memory`: one secured node under a steady load, whose memory must become flat."""
