"""Gives this package the name `etcd3`, for libraries whose imports cannot be changed."""

import sys

from corum.pb import authpb, kv, rpc

PACKAGE = "corum.etcd3"
MESSAGES = {"auth_pb2": authpb, "kv_pb2": kv, "rpc_pb2": rpc}


def install() -> None:
    """Make `import etcd3`, and imports of its submodules, yield this package. Idempotent.

    Raises RuntimeError if another package of that name has been imported.
    """
    present = sys.modules.get("etcd3")
    # A plain module has no `__path__`: that is a file `etcd3.py` which calls this function.
    if present is not sys.modules[PACKAGE] and hasattr(present, "__path__"):
        raise RuntimeError(
            f"another etcd3 is already imported ({present!r}): "
            "call corum.etcd3.install() before importing the libraries that use etcd3"
        )
    # Python would load a second copy of each submodule that it does not find here.
    for name, module in sys.modules.copy().items():
        if name.startswith(f"{PACKAGE}."):
            sys.modules[name.removeprefix("corum.")] = module
    for name, module in MESSAGES.items():
        sys.modules[f"etcd3.etcdrpc.{name}"] = module
    sys.modules["etcd3"] = sys.modules[PACKAGE]
