"""Runs before the frozen program's imports. Tells libraries where to find the files that PyInstaller has moved."""

import os
import sys

# The package tzdata, which zoneinfo reads where the system has no zones.
sys.path.append(os.path.join(sys._MEIPASS, "zones.zip"))
