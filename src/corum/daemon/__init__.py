"""A member in a process: threads, sockets and files around a `server.Node`.

`runtime` owns the loop thread and the transport; `process` adds signals, the service manager and
exit codes; `embed` starts a member inside another program.
"""
