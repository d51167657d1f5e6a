"""The stores of the backup and the witness: a directory or a bucket.

`store` has the interface and the directory, and `s3` the bucket. `frames` checksums and encrypts
their files.
"""
