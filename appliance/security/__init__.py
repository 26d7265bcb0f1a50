"""The cluster's own CA, its certificates, and the proofs of invites.

Invariant: a private key is written only to files in this node's data directory. It leaves this package only as the
PEM that gRPC is given. Called on the loop; issuing a certificate takes about 0.2 ms.
"""
