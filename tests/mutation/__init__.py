"""The mutation check: how many small, random faults in the core do the tests notice?

`mutants` lists the faults and plants one in a running process. `trials` finds the tests that reach
each statement, and runs them against a mutant. `__main__` draws the sample and reports.
"""
