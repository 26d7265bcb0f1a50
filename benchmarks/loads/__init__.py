"""The loads. A module with a main part runs as `script/benchmark NAME`; the others are parts of these."""
