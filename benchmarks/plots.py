"""Bar charts as SVG, written by hand: no dependency, readable in a light and a dark page."""

from collections.abc import Mapping, Sequence
from html import escape

WIDTH = 760
LABELS = 300  # left column with the names of the groups
RIGHT = 90  # space for the figures at the bars' ends
BAR = 13
GAP = 10
HEAD = 58

_STYLE = """
  text { font: 12px system-ui, sans-serif; fill: #222 }
  .title { font-size: 15px; font-weight: 600 }
  .axis { stroke: #888; stroke-width: 1 }
  .c0 { fill: #52616f }
  @media (prefers-color-scheme: dark) { text { fill: #ddd } .c0 { fill: #c4ccd4 } }
"""


def number(value: float) -> str:
    if value >= 1_000:
        return f"{value:,.0f}"
    return f"{value:.0f}" if value >= 100 else f"{value:.3g}"


def ratios(title: str, values: Mapping[str, float]) -> str:
    """One bar per name from zero on, with a line at 1."""
    largest = max([*values.values(), 1.2])
    scale = (WIDTH - LABELS - RIGHT) / largest
    parts: list[str] = []
    y = HEAD - 20
    top = y
    for name, value in values.items():
        length = max(value * scale, 1)
        parts.append(
            f'<text x="{LABELS - 10}" y="{y + BAR}" text-anchor="end">{escape(name)}</text>'
            f'<rect class="c0" x="{LABELS}" y="{y + 2}" width="{length:.1f}" height="{BAR}"/>'
            f'<text x="{LABELS + length + 5:.1f}" y="{y + BAR}">{value:.2f}</text>'
        )
        y += BAR + GAP
    one = LABELS + scale
    parts.append(f'<line class="axis" x1="{one:.1f}" x2="{one:.1f}" y1="{top}" y2="{y}"/>')
    return _page(title, parts, y)


def _page(title: str, parts: Sequence[str], height: int) -> str:
    body = "\n".join(parts)
    return (
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {height + 10}" role="img">\n'
        f"<title>{escape(title)}</title>\n<style>{_STYLE}</style>\n"
        f'<text class="title" x="10" y="20">{escape(title)}</text>\n{body}\n</svg>\n'
    )
