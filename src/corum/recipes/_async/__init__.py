"""The recipes for asyncio, and the source of the synchronous ones (see `tools/unasync.py`).

`runtime` holds the parts that differ between the two. Edit this package, never the copy.
"""
