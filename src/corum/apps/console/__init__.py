"""`corum console`: serves the pages of `api.console` on loopback, for any cluster.

`site` checks the link's secret and routes requests. `calls` turns the pages' JSON into gRPC with
the gateway's translation, `watches` does that for websockets, and `members` holds the connections.
"""
