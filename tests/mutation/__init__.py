"""The mutation check: which small, random faults in the core does no test notice?

`mutants` lists the faults, and `live` plants one in a running process. `trials` finds the tests in
which each would make a difference, and runs them against it. `__main__` draws the sample and
reports.
"""
