"""Seeds about what a cluster keeps: policies, deletes, full disks, wrong clocks and old images (`--keeping`)."""
