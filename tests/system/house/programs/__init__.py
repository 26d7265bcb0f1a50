"""The devices of the house: one program for each real client.

A device NAME publishes 1, 2, 3, ... to `house/NAME/count`, and subscribes to that topic. It prints `acked N` for each
acknowledgement and `got N` for each message that it receives. Other lines are its log. `sensor` and `ntfy` differ.
"""
