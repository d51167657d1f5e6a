"""The names, commands and data of earlier releases still work (docs/releases.md).

`RELEASE-offers.json` lists names with their arguments, and commands with their flags. The
archives are data directories: one member was stopped, the other killed. `seen.json` has the
data that clients read from each. `format-2` has a database with checksums.
"""
