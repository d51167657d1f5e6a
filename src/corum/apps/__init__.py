"""Programs that run alongside a cluster: proxies, confd, DNS, metadata, doctor, backup and edits.

They reach etcd as clients and are not cluster members. `dns` and `metadata` share `key_follower`
and `http_server`. `reports` collects the data for `corum usage` and `corum top`.
`mirror` and `load` do the work of `etcdctl make-mirror` and `etcdctl check`.
"""
