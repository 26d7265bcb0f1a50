"""Checks that three real, secured nodes are linearizable under faults. `script/check linearizable` runs it.

clients.py records a history while faults.py disturbs the nodes of fleet.py. Porcupine then searches for an order of the
operations that the model in checker/ allows. It shares no code with the nodes or the simulator.
"""
