"""Usage: measure.py SECONDS COMMAND...

Runs the command and prints its resource usage and output as JSON. This is a separate, small process
because Linux includes the parent's memory in the peak memory of a child.
"""
import json
import pathlib
import resource
import subprocess
import sys
import time

limit, *command = sys.argv[1:]

# If memory runs out, the kernel should kill the command and not another process.
pathlib.Path("/proc/self/oom_score_adj").write_text("1000")

start = time.perf_counter()
try:
    process = subprocess.run(command, stdout=subprocess.PIPE, text=True, timeout=float(limit))
except subprocess.TimeoutExpired:
    print(json.dumps({"timeout": True}))
    sys.exit()
wall = time.perf_counter() - start

usage = resource.getrusage(resource.RUSAGE_CHILDREN)
print(json.dumps({"cpu": usage.ru_utime + usage.ru_stime, "wall": wall, "memory": usage.ru_maxrss * 1024, "output": process.stdout}))
if process.returncode != 0:
    sys.exit(f"{process.stdout}\n{command[0]} exited with status {process.returncode}")
