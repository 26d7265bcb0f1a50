"""The recipes of docs/operating.md, typed on systemd machines. Run by script/check recipes."""
