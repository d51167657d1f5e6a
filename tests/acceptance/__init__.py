"""Worked examples in the style of etcd tutorials, typed into a shell against the commands."""
