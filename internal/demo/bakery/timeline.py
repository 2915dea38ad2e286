"""Records who waited, held the claim and committed, and draws it as text and as a picture."""
import collections
import itertools
import time

import matplotlib.figure
import matplotlib.lines
import matplotlib.patches

WRITERS = ("DuckDB A", "DuckDB B")
COMPACTOR = "compactor"
ACTORS = (*WRITERS, COMPACTOR)

Style = collections.namedtuple("Style", "label character color marker", defaults=[None])
# A state lasts until the actor's next state, or until it is "idle".
STATES = {
    "writing": Style("writes without the claim", "-", "#d0d7de"),
    "waiting": Style("waits", ".", "#f2cc60"),
    "holding": Style("holds the claim", "=", "#8cb8f8"),
}
# A mark is an instant. In text, later kinds cover earlier ones.
MARKS = {
    "committed": Style("commit", "o", "#1a7f37", "o"),
    "conflict": Style("failed insert", "X", "#cf222e", "X"),
    "killed": Style("killed", "K", "#1f2328", "v"),
}

# Times are in seconds since the start of the timeline.
Event = collections.namedtuple("Event", "time actor kind")
Span = collections.namedtuple("Span", "start end actor")


class Timeline:
    def __init__(self):
        self.start = time.time()
        self.events = []

    def add(self, actor, kind, unix_time=None):
        self.events.append(Event((unix_time or time.time()) - self.start, actor, kind))

    def duration(self):
        return max(event.time for event in self.events)

    def find(self, kind, actors=ACTORS):
        return [event for event in self.events if event.kind == kind and event.actor in actors]

    def spans(self, state, actors=ACTORS):
        """Returns the periods that the actors spent in a state, ordered by their start."""
        spans = []
        for actor in actors:
            changes = [event for event in self.events if event.actor == actor and event.kind not in MARKS]
            spans += [Span(a.time, b.time, actor) for a, b in itertools.pairwise(changes) if a.kind == state]
        return sorted(spans)


def draw_text(timeline, width=66):
    def column(seconds):
        return int(seconds / timeline.duration() * (width - 1))

    rows = {actor: [" "] * width for actor in ACTORS}
    for state, style in STATES.items():
        for span in timeline.spans(state):
            for i in range(column(span.start), column(span.end) + 1):
                rows[span.actor][i] = style.character
    for kind, style in MARKS.items():
        for event in timeline.find(kind):
            rows[event.actor][column(event.time)] = style.character

    lines = [f"{actor:<10}|{''.join(row)}|" for actor, row in rows.items()]
    lines.append(f"{'':<10}0{timeline.duration():>{width - 1}.0f} s")
    legend = [f"{style.character} {style.label}" for kind, style in (STATES | MARKS).items() if timeline.find(kind)]
    lines.append(f"{'':<10}{'   '.join(legend)}")
    return "\n".join("  " + line for line in lines)


def draw_picture(timelines, path):
    """Writes an SVG file with a panel for each title and timeline, on a common time axis."""
    matplotlib.rcParams.update({"svg.fonttype": "none", "svg.hashsalt": "", "font.size": 10})
    figure = matplotlib.figure.Figure(figsize=(9, 4.2), layout="constrained")
    panels = figure.subplots(len(timelines), sharex=True)

    for panel, (title, timeline) in zip(panels, timelines.items()):
        for y, actor in enumerate(ACTORS):
            for state, style in STATES.items():
                bars = [(span.start, span.end - span.start) for span in timeline.spans(state, [actor])]
                panel.broken_barh(bars, (y - 0.32, 0.64), facecolor=style.color)
            for kind, style in MARKS.items():
                times = [event.time for event in timeline.find(kind, [actor])]
                panel.plot(times, [y] * len(times), style.marker, color=style.color)
        panel.set_title(title, loc="left", fontweight="bold")
        panel.set_yticks(range(len(ACTORS)), ACTORS)
        panel.invert_yaxis()
        panel.margins(x=0.01)
        panel.spines[["top", "right"]].set_visible(False)
    panels[-1].set_xlabel("Seconds")

    legend = [matplotlib.patches.Patch(color=s.color, label=s.label) for s in STATES.values()]
    legend += [matplotlib.lines.Line2D([], [], color=s.color, label=s.label, marker=s.marker, linestyle="") for s in MARKS.values()]
    figure.legend(handles=legend, loc="outside lower center", ncols=len(legend), frameon=False)
    figure.savefig(path, format="svg", metadata={"Date": None, "Creator": None})
