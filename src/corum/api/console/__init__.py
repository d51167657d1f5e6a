"""The web console at /console/: files for a browser, which then asks the member's public API.

Nothing here reads or changes the cluster. `app` answers with the files of `static/`. The page's
requests are listed in `static/calls.mjs`, which the tests read, too.
"""
