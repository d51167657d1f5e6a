"""Programs beside a cluster: `proxy`, `confd`, `dns`, `metadata`, `doctor`, `backup` and `edits`.

They reach etcd through the client and belong to no cluster. `key_follower` and `http_server` are
what `dns` and `metadata` share. `reports` collects the data of `corum usage` and `corum top`.
"""
