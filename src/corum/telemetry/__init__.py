"""Logs as JSON lines (`logs`, `sinks`) and metrics under etcd's names (`metrics`).

`prometheus` implements the text format of `/metrics`; `process_metrics` measures the process.
"""
