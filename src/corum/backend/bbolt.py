"""Reads and writes bbolt, the database format of Go etcd.

Used for saving and restoring snapshots, sending them between members, and taking over a Go etcd's
data directory. `bbolt_format` describes the file.
"""

from corum.backend.bbolt_format import PAGE_BYTES, BboltError, Row
from corum.backend.bbolt_read import Database
from corum.backend.bbolt_stream import HEAD_BYTES, Arrival, spans_of
from corum.backend.bbolt_transfer import Filling, commit, image_of, load, source_of
from corum.backend.bbolt_write import Image, Source, with_trailer, write_database

__all__ = [
    "HEAD_BYTES",
    "PAGE_BYTES",
    "Arrival",
    "BboltError",
    "Database",
    "Filling",
    "Image",
    "Row",
    "Source",
    "commit",
    "image_of",
    "load",
    "source_of",
    "spans_of",
    "with_trailer",
    "write_database",
]
