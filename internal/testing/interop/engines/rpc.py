"""Serves requests from the Go tests, as lines of JSON on standard input and standard output.

The request {"run": source} executes Python source in the namespace that the engine provides. The
response contains the value of the variable `result`, or an error message.
"""
import json
import os
import sys
import traceback

LAKE = json.loads(os.environ["INTEROP_LAKE"])


def serve(namespace):
    # Keep library output out of the responses.
    responses = os.fdopen(os.dup(1), "w", encoding="utf-8")
    os.dup2(2, 1)
    print(json.dumps({"result": "ready"}), file=responses, flush=True)
    for line in sys.stdin:
        namespace["result"] = None
        try:
            exec(json.loads(line)["run"], namespace)
            response = {"result": namespace["result"]}
        except Exception as error:
            traceback.print_exc()
            response = {"error": f"{type(error).__name__}: {error}"}
        print(json.dumps(response, default=str), file=responses, flush=True)


def format_rows(rows):
    """Returns the rows as sorted strings, so that equal rows compare equal."""
    return sorted(repr(row) for row in rows)
