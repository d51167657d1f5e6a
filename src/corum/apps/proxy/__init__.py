"""Proxies that run in front of a cluster without joining it."""
