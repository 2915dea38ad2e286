"""Gives the charts a common style."""
import os

import matplotlib.figure

import harness

BLUE, ORANGE = "#1f6feb", "#d97706"


def new(width, height):
    matplotlib.rcParams.update({"svg.fonttype": "none", "svg.hashsalt": "", "font.size": 10, "axes.spines.top": False, "axes.spines.right": False})
    return matplotlib.figure.Figure(figsize=(width, height), layout="constrained")


def save(figure, name):
    path = os.environ.get("BENCH_CHART", harness.ROOT / f"{name}.svg")
    figure.savefig(path, metadata={"Date": None, "Creator": None})
    print(f"\nThe chart is in {path}.")
