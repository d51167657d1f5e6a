"""A member in a process: threads, sockets and files around a `server.Node`.

`life_cycle` starts, runs and stops the node, here and in the simulator. `runtime` gives it the loop
thread, the transport and files; `process` adds signals, the service manager and exit codes; `embed`
starts a member inside another program.
"""
