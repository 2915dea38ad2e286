"""Usage: simulate.py CORES COMMAND...

Prints the CPU seconds of a compactor command, and an estimate of its wall seconds on a machine with more cores.

GOMAXPROCS gives compactor one thread per simulated core. On the larger machine, every runnable thread would have
a core, so the CPU time between two samples is spread over the runnable threads. The estimate ignores I/O waits and memory
bandwidth, and counts spinning as work. It needs an otherwise idle machine.
"""
import contextlib
import ctypes
import os
import signal
import subprocess
import sys
import time
from pathlib import Path

SAMPLE_SECONDS = 0.01
PR_SET_PDEATHSIG = 1


def read_stat(directory):
    """Returns the fields that follow the command name in the stat file of a process or thread. See proc_pid_stat(5)."""
    return (directory / "stat").read_text().rsplit(")", 1)[1].split()


def cpu_seconds(directory):
    user, system = read_stat(directory)[11:13]
    return (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")


def count_runnable(directory):
    states = []
    for thread in (directory / "task").iterdir():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # The thread has exited.
            states.append(read_stat(thread)[0])
    return states.count("R")


def die_with_parent():
    """At its time limit, measure.py kills only this script."""
    ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, signal.SIGKILL)


def main(cores, command):
    process = subprocess.Popen(command, stdout=sys.stderr, env=os.environ | {"GOMAXPROCS": str(cores)}, preexec_fn=die_with_parent)
    directory = Path(f"/proc/{process.pid}")  # It exists until poll reaps the process.

    cpu = wall = 0
    while process.poll() is None:
        time.sleep(SAMPLE_SECONDS)
        spent = cpu_seconds(directory) - cpu
        busy_cores = min(count_runnable(directory), cores) or 1
        cpu += spent
        wall += spent / busy_cores

    print(cpu, wall)
    sys.exit(process.returncode)


if __name__ == "__main__":
    main(int(sys.argv[1]), sys.argv[2:])
