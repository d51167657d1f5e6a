"""`corum recover`: makes this machine the first member of a cluster that replaces a broken one.

`survey` lists the copies of the data, `choice` picks one and says what is lost, and `act` carries
that out. They do no I/O, so that the simulator can run and interrupt them. `machine` gives them
files and sockets, `backups` reads the store, and `building` writes the new data.

The other machines learn of the recovery through `membership.lineage`, and follow it in
`rejoin.returning`.
"""
