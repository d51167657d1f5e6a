"""Checks what a home promises.

`promises` is the list. `checkup` evaluates it for doctor, `monitor` for the metrics, `overview` for
the console, and `confirming` at the end of a command. `saving` reports on the backup, and
`comparing` on the members' data.
"""
