"""The recipes of the manual, typed on systemd machines. Run by script/check recipes."""
