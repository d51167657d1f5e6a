"""A DNS server for services in etcd. `answers` has the logic, `daemon` assembles the server."""
