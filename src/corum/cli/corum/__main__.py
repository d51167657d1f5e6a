"""python -m corum.cli.corum"""

from corum.cli.corum import main

main()
