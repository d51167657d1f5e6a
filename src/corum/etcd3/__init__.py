"""The API of python-etcd3 on corum's client: `from corum import etcd3` replaces `import etcd3`.

`connection` sends calls and translates their errors, and `discovery` finds members for it. `keys`,
`leases`, `watch`, `locks` and `members` each add their methods, and `client` joins them. Modules
and arguments have that library's names, because programs use them. `channels` reads gRPC's options,
and `aliases` serves libraries that import `etcd3` themselves.
"""

from corum.etcd3 import (
    etcdrpc,
    events,
    exceptions,
    leases,
    locks,
    members,
    transactions,
    utils,
    watch,
)
from corum.etcd3.aliases import install
from corum.etcd3.client import Endpoint, Etcd3Client, MultiEndpointEtcd3Client, client
from corum.etcd3.exceptions import Etcd3Exception
from corum.etcd3.leases import Lease
from corum.etcd3.locks import Lock
from corum.etcd3.members import Member
from corum.etcd3.transactions import Transactions

__version__ = "0.12.0"
"""The version of python-etcd3 whose API this is."""

__all__ = [
    "Endpoint", "Etcd3Client", "Etcd3Exception", "Lease", "Lock", "Member",
    "MultiEndpointEtcd3Client", "Transactions", "client", "etcdrpc", "events", "exceptions",
    "install", "leases", "locks", "members", "transactions", "utils", "watch",
]  # fmt: skip
