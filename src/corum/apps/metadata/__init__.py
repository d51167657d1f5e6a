"""A Metad-compatible metadata service. `views` has the logic, `daemon` assembles the server."""
