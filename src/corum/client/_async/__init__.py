"""The client for asyncio, and the source of the synchronous one.

`tools/unasync.py` generates `corum.client._sync` from every module here except `runtime`, which
holds the parts that differ: sockets, locks and sleeping. Edit this package, never the copy.
"""
