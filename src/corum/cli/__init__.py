"""The commands. Each starts in the module of its name: `etcd`, `etcdctl`, `etcdutl` and `corum`.

`command` and `flags` parse as Go's cobra does, for etcd's own tools. `corum` uses click.
"""
