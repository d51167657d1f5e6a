"""`python -m corum` is the command `corum`."""

from corum.cli.corum import main

raise SystemExit(main())
