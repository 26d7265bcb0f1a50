"""The entry point for PyInstaller, which runs the command line."""

from appliance.__main__ import main

main()
