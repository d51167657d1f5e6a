"""The name by which a running steward of 0.6.0 or 0.7.0 probes its store after an upgrade."""

import runpy

if __name__ == "__main__":
    runpy.run_module("corum.home.founding.store_check", run_name="__main__")
