"""The write path: `proposals` queues requests for the log, `apply` applies committed entries, and
`backend_commits` saves the resulting state."""
