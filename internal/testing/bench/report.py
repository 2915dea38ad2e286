"""Formats the suite's results as the Markdown blocks of docs/performance.md, and compares them with the targets."""
from collections.abc import Callable, Iterable, Sequence
from statistics import geometric_mean, mean

import commands
import compaction
from results import Result, Usage


def table(header: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Returns a Markdown table, or an empty string if there are no rows."""
    lines = ["| " + " | ".join(row) + " |" for row in rows]
    return "\n".join(["| " + " | ".join(header) + " |", "|---" * len(header) + "|", *lines]) if lines else ""


def seconds(value: float) -> str:
    return f"{value:.2f}" if value < 1 else f"{value:.1f}"


def cpu(usage: Usage) -> str:
    return seconds(usage.cpu)


def wall(usage: Usage) -> str:
    return seconds(usage.wall)


def memory(usage: Usage) -> str:
    return f"{usage.memory >> 20:,}"


class Report:
    def __init__(self, results: Iterable[Result]) -> None:
        self.results = {(result.job, result.size, result.tool): result for result in results}

    def usage(self, job: str, tool: str = "compactor", size: str = "large") -> Usage | None:
        result = self.results.get((job, size, tool))
        return result.usage if result else None

    def cell(self, job: str, show: Callable[[Usage], str], tool: str = "compactor") -> str:
        result = self.results.get((job, "large", tool))
        if not result:
            return ""
        return show(result.usage) if result.usage else result.failure

    def measured(self, jobs: Iterable[str]) -> dict[str, str]:
        """Returns the description of the large input of each job that compactor has run."""
        return {job: result.input for job in jobs if (result := self.results.get((job, "large", "compactor")))}

    def ratios(self, jobs: Iterable[str], field: str, tool: str, reference: str) -> dict[str, float]:
        """Returns a tool's measurements relative to those of another tool, for the jobs that both completed."""
        pairs = ((job, self.usage(job, tool), self.usage(job, reference)) for job in jobs)
        return {job: getattr(a, field) / getattr(b, field) for job, a, b in pairs if a and b}

    def growth(self, field: str) -> dict[str, float]:
        """Returns compactor's measurements on the large inputs, relative to the small ones."""
        pairs = ((job, self.usage(job), self.usage(job, size="small")) for job in [*compaction.JOBS, *commands.JOBS])
        return {job: getattr(large, field) / getattr(small, field) for job, large, small in pairs if large and small}

    def blocks(self) -> dict[str, str]:
        """Returns the text of each block of the page that has results."""
        blocks = {"speed": self.speed(), "sizes": self.sizes(), "commands": self.local_commands(), "s3": self.s3_commands(),
                  "growth": self.worst_growth(), "compaction-resources": self.compaction_resources()}
        return {name: text.strip() for name, text in blocks.items() if text.strip()}

    def speed(self) -> str:
        jobs, tools = compaction.GENERATED_JOBS, ("compactor", *compaction.PEERS)
        times = table(["Job", "Input", *tools], (
            [jobs[job].title, description, *(self.cell(job, cpu, tool) for tool in tools)] for job, description in self.measured(jobs).items()))

        summaries = []
        for tool in compaction.PEERS:
            if ratios := self.ratios(jobs, "cpu", tool, "compactor").values():
                wins = sum(ratio < 1 for ratio in ratios)
                summaries.append([tool, f"{geometric_mean(ratios):.2f}", f"{min(ratios):.2f} to {max(ratios):.2f}", f"{wins} of {len(ratios)}"])
        return times + "\n\n" + table(["Tool", "CPU time relative to compactor's, geometric mean", "Range", "Jobs in which it beats compactor"], summaries)

    def sizes(self) -> str:
        jobs, tools = compaction.REAL_JOBS, ("compactor", "iceberg-go")
        ratios = [self.ratios(jobs, "output_bytes", tool, "Spark") for tool in tools]
        rows = [[jobs[job].title, *(f"{r[job]:.3f}" if job in r else self.cell(job, lambda _: "", tool) for tool, r in zip(tools, ratios, strict=True))]
                for job in ratios[0]]
        if rows:
            rows.append(["Mean", *(f"{mean(r.values()):.3f}" if r else "" for r in ratios)])
        return table(["Data set", *tools], rows)

    def compaction_resources(self) -> str:
        rows = []
        for title, is_sorted in ("Merges", False), ("Sorts", True):
            jobs = (name for name, job in compaction.GENERATED_JOBS.items() if bool(job.sort_column) == is_sorted)
            if usages := [usage for usage in map(self.usage, jobs) if usage]:
                speeds, peaks = [u.input_bytes / u.wall / 1e6 for u in usages], [u.memory >> 20 for u in usages]
                rows.append([title, f"{min(speeds):.0f} to {max(speeds):.0f}", f"{min(peaks):,} to {max(peaks):,}"])
        return table(["Jobs", "MB of input per second", "Peak memory MiB"], rows)

    def command_table(self, is_on_s3: bool, ours: dict[str, Callable[[Usage], str]], theirs: dict[str, Callable[[Usage], str]]) -> str:
        rows = []
        for name, description in self.measured(commands.JOBS).items():
            job = commands.JOBS[name]
            if job.lake.is_on_s3 == is_on_s3:
                rows.append([job.title, description, *(self.cell(name, show) for show in ours.values()),
                             job.peer.title, *(self.cell(name, show, job.peer.tool) for show in theirs.values())])
        return table(["Command", "Input", *ours, "Peer or floor", *theirs], rows)

    def local_commands(self) -> str:
        return self.command_table(False, {"CPU s": cpu, "Peak memory MiB": memory}, {"Its CPU s": cpu})

    def s3_commands(self) -> str:
        ours = {"Wall s": wall, "Requests": lambda u: f"{u.requests:,}", "In sequence": lambda u: f"{u.requests_in_sequence:,}"}
        text = self.command_table(True, ours, {"Its wall s": wall})
        if (downloads := self.downloads()) is not None:
            text += f"\n\nThe compaction of files of 1 MB downloads {downloads:.2f} times the combined size of its inputs and outputs."
        return text

    def downloads(self) -> float | None:
        usage = self.usage("s3-logs")
        return usage.downloaded_bytes / (usage.input_bytes + usage.output_bytes) if usage else None

    def worst_growth(self) -> str:
        times, peaks = self.growth("cpu").values(), self.growth("memory").values()
        if not times:
            return ""
        return f"Across {len(times)} jobs, ten times the input takes at most {max(times):.1f} times the CPU time and {max(peaks):.1f} times the memory."

    def targets(self) -> str:
        rows = []

        def add(measure: str, target: float, value: float | None, note: str = "", is_minimum: bool = False) -> None:
            limit = f"{'at least' if is_minimum else 'at most'} {target:g}"
            if value is None:
                rows.append([measure, limit, "not measured", "", ""])
            else:
                is_met = value >= target if is_minimum else value <= target
                rows.append([measure, limit, f"{round(value, 3):g}", "met" if is_met else "**missed**", note])

        def add_mean(measure: str, target: float, ratios: dict[str, float], average: Callable[[Iterable[float]], float], is_minimum: bool = False) -> None:
            add(measure, target, average(ratios.values()) if ratios else None, f"{len(ratios)} jobs", is_minimum)

        def add_worst(measure: str, target: float, ratios: dict[str, float], is_minimum: bool = False) -> None:
            worst_first = sorted(ratios, key=lambda job: ratios[job], reverse=not is_minimum)
            note = ", ".join(f"{job} {ratios[job]:.2f}" for job in worst_first[:3])
            add(measure, target, ratios[worst_first[0]] if ratios else None, note, is_minimum)

        speedups = self.ratios(compaction.GENERATED_JOBS, "cpu", "DuckDB", "compactor")
        add_mean("Speed against DuckDB in CPU time, geometric mean", 1.6, speedups, geometric_mean, is_minimum=True)
        add_worst("The same, on TPC-H from Java and DuckDB, logs and tiny files", 2, {job: speedups[job] for job in FAST_JOBS if job in speedups}, is_minimum=True)
        add_worst("The same, in any job", 1 / 1.25, speedups, is_minimum=True)
        add("Jobs that DuckDB wins", 3, sum(ratio < 1 for ratio in speedups.values()) if speedups else None)
        add_worst("CPU time against the baseline, in any job", 1, self.ratios(compaction.GENERATED_JOBS, "cpu", "compactor", "baseline"))
        add("Bytes downloaded per byte of inputs and outputs", 1.01, self.downloads(), "1% is for metadata")

        sizes = self.ratios(compaction.REAL_JOBS, "output_bytes", "compactor", "Spark")
        add_mean("Size against Java's on real data, mean", 0.99, sizes, mean)
        add_worst("The same, in any job", 1.02, sizes)
        add_worst("CPU time of planning against Java's", 1, self.ratios(commands.JOBS, "cpu", "compactor", "Java"))
        add_worst("CPU time on ten times the input", 12, self.growth("cpu"))
        add_worst("Memory on ten times the input", 12, self.growth("memory"))

        for job, unit, target, value in COMMAND_TARGETS:
            ours, baseline = self.usage(job), self.usage(job, "baseline")
            notes = [f"{wall(ours)} s of wall time"] if ours else []
            if baseline:
                notes.append(f"baseline {round(value(baseline), 2):g}")
            add(f"{job}: {unit}", target, value(ours) if ours else None, ", ".join(notes))
        return table(["Measure", "Target", "Measured", "Result", "Note"], rows)


# The jobs in which compactor can move most pages.
FAST_JOBS = ("spark", "duckdb", "logs", "tiny")

COMMAND_TARGETS: list[tuple[str, str, float, Callable[[Usage], float]]] = [
    ("plan-positions", "CPU seconds", 3.2, lambda usage: usage.cpu),
    ("plan-equality", "CPU seconds", 0.9, lambda usage: usage.cpu),
    ("check-all", "requests in sequence", 41, lambda usage: usage.requests_in_sequence),
    ("expire-all", "requests in sequence", 126, lambda usage: usage.requests_in_sequence),
    ("dry-run", "CPU seconds", 3.5, lambda usage: usage.cpu),
    ("trash-list", "requests", 2, lambda usage: usage.requests),
    ("trash-move", "requests per file", 1.1, lambda usage: usage.requests / commands.JOBS["trash-move"].lake.large),
    ("statistics", "CPU seconds", 1.5, lambda usage: usage.cpu),
]
