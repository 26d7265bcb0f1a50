"""Five real nodes under faults of the network, the disk and the process, for minutes.

The clients' results are recorded. At the end the simulator's checkers compare them with the log on the nodes' disks.
`python -m tests.system.cluster --minutes N --seed S` (script/check cluster) runs it, and test_cluster.py a short form.
"""
