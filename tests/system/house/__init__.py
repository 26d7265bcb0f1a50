"""The harness of all checks on machines: a LAN, machines with systemd, devices that count, and a phone.

`house.House` puts them together. It only works inside `in_house` of tests/system/debian.sh.
"""
