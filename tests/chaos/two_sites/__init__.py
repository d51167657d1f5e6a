"""Two homes and a witness in MinIO under faults: `make chaos-two-sites` (tests/README.md).

`run` shows a seed from start to end. `steps` draws what happens, from `faults`. `cluster` gives the
homes the shape that the clients and checks of the other chaos runs expect.
"""
