"""The commands. Each starts in the module of its name: `etcd`, `etcdctl`, `etcdutl` and `corum`.

`command` and `flags` parse as Go's cobra does, for etcd's own tools. The commands of `corum` use
click, and share the options in `connection`. `long_help` lays out their longer lists of options.
"""
