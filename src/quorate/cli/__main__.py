"""`python -m quorate.cli`: runs the command without its installed script."""

from quorate.cli.main import main

main()
