"""Runs a command in this console, and presses Ctrl-C when the input ends. Exits as the command."""

import ctypes
import os
import signal
import subprocess
import sys

ctypes.windll.kernel32.SetConsoleCtrlHandler(None, False)  # a parent may have turned the key off
signal.signal(signal.SIGINT, lambda *_: None)
command = subprocess.Popen(sys.argv[1:], stdin=subprocess.DEVNULL)
try:
    sys.stdin.read()
    os.kill(0, signal.CTRL_C_EVENT)
    sys.exit(command.wait(60))
finally:
    command.kill()
