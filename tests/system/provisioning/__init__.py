"""Forms clusters from two files on systemd machines, as docs/run/provisioning.md says."""
