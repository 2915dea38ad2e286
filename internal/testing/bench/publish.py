"""Usage: publish.py NAME < OUTPUT

Saves the Markdown table in a benchmark's output as docs/results/NAME.csv, and shows it in docs/performance.md.
"""
import csv
import re
import sys
from pathlib import Path

DOCS = Path(__file__).resolve().parents[3] / "docs"
PAGE = DOCS / "performance.md"


def results_file(name: str) -> Path:
    (DOCS / "results").mkdir(exist_ok=True)
    return DOCS / "results" / f"{name}.csv"


def replace_block(name: str, text: str) -> None:
    """Replaces what the page has between the comments "results: NAME" and "end", if it has them."""
    block = re.compile(rf"(<!-- results: {name} -->\n).*?(<!-- end -->)", re.DOTALL)
    PAGE.write_text(block.sub(lambda match: f"{match[1]}\n{text}\n\n{match[2]}", PAGE.read_text()))


def summarize_memory(rows: list[list[str]]) -> str:
    """Returns a sentence about the memory benchmark, whose table is too long for the page. The last column is the ratio."""
    highest = max(float(row[-1]) for row in rows)
    return f"Across [{len(rows)} runs](results/memory.csv), the peak is at most {highest:.2f} times `--memory`."


def main(name: str) -> None:
    lines = [line.rstrip() for line in sys.stdin if line.startswith("|")]
    if not lines:
        return

    rows = [[cell.replace("`", "").strip() for cell in line[1:-1].split("|")] for line in lines if not line.startswith("|---")]
    with results_file(name).open("w") as file:
        csv.writer(file, lineterminator="\n").writerows(rows)
    replace_block(name, summarize_memory(rows[1:]) if name == "memory" else "\n".join(lines))


if __name__ == "__main__":
    main(sys.argv[1])
