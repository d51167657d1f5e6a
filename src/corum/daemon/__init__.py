"""A member in a process: threads, sockets and files around a `server.Node`.

`host` connects a node to its ports and `life_cycle` runs and stops it, here and in the simulator.
`runtime` gives it the loop thread, the transport and files; `process` adds signals, the service
manager and exit codes; `embed` starts a member inside another program.
"""
