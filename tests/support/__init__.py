"""Helpers that several folders of tests share. `servers.py` starts members."""
