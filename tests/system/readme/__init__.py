"""The README, typed from top to bottom. Run by script/check readme."""
