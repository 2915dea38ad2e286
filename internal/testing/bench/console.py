"""Reads selections from the environment and prints Markdown tables."""
import os
import sys


def select(variable, choices, default=None):
    """Returns the choices that an environment variable lists, or else the default, or else all of them."""
    by_name = {choice.lower(): choice for choice in choices}
    names = (os.environ.get(variable) or default or ",".join(choices)).lower().split(",")
    if unknown := set(names) - set(by_name):
        sys.exit(f"{variable}: unknown {', '.join(unknown)}; choose from {', '.join(by_name)}")
    return [by_name[name] for name in names]


def print_row(*cells):
    print("| " + " | ".join(cells) + " |", flush=True)


def print_header(*cells):
    print()
    print_row(*cells)
    print("|---" * len(cells) + "|", flush=True)
