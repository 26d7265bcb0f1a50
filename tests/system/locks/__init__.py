"""`script/check locks`: three commands compete for one lock under faults."""
