"""Helpers of tests/acceptance. They have their own clients, and treat corum as a black box."""
