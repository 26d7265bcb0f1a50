version: v2
lint:
  use:
    - STANDARD
  ignore:
    # Names that existing clients and nodes depend on.
    - api/v1
    - google
    - raftberry/internal
