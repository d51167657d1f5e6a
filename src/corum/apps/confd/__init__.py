"""Configuration files from etcd's keys, with confd's directories, templates and functions.

This package is behind `corum confd`. Keys come in as snapshots of one revision and as changes after
it, files go out whole. It uses etcd's clients and nothing of the server.

Pure: `gotemplate` (Go's text/template), `functions` and `keys` (what templates may ask),
`resources` (conf.d), `schedule` (when to render what). Their shell: `settings`, `sources` (etcd),
`rendering`, `files`, `commands`, `reconciler` (one resource), and `agent`, the loop; read that
first.
"""
