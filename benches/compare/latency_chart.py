"""Draws latency percentiles against the offered rate as SVG, with one panel for each percentile and logarithmic axes."""
import html
import math
from collections.abc import Iterator

# Milliseconds by percentile, subject and rate.
Figures = dict[str, dict[str, dict[int, float]]]

WIDTH, HEIGHT, LEFT, TOP, RIGHT, BOTTOM = 340, 300, 70, 36, 24, 50
COLORS = ["#1b9e77", "#7570b3", "#d95f02", "#555555", "#aaaaaa"]
LEGEND_LINE = 18


def chart(figures: Figures) -> str:
    subjects = list(next(iter(figures.values())))
    values = [value for panel in figures.values() for curve in panel.values() for value in curve.values()]
    powers = range(math.floor(math.log10(min(values))), math.floor(math.log10(max(values))) + 2)
    size = f'width="{WIDTH * len(figures)}" height="{HEIGHT + LEGEND_LINE * len(subjects)}"'
    parts = [f'<svg xmlns="http://www.w3.org/2000/svg" {size} font-family="sans-serif" font-size="12">',
             '<rect width="100%" height="100%" fill="white"/>']
    for index, (title, curves) in enumerate(figures.items()):
        parts += [f'<g transform="translate({index * WIDTH},0)">', *panel(title, curves, powers), "</g>"]
    for index, (subject, color) in enumerate(zip(subjects, COLORS, strict=False)):
        y = HEIGHT + index * LEGEND_LINE
        parts.append(f'<rect x="{LEFT}" y="{y}" width="16" height="4" fill="{color}"/>')
        parts.append(f'<text x="{LEFT + 24}" y="{y + 6}">{html.escape(subject)}</text>')
    return "\n".join([*parts, "</svg>", ""])


def panel(title: str, curves: dict[str, dict[int, float]], powers: range) -> Iterator[str]:
    rates = sorted({rate for curve in curves.values() for rate in curve})
    right, bottom = WIDTH - RIGHT, HEIGHT - BOTTOM

    def x(rate: int) -> float:
        return LEFT + (right - LEFT) * math.log(rate / rates[0]) / (math.log(rates[-1] / rates[0]) or 1)

    def y(value: float) -> float:
        return bottom - (bottom - TOP) * (math.log10(value) - powers[0]) / (len(powers) - 1)

    yield f'<text x="{LEFT}" y="20" font-size="14">{html.escape(title)}</text>'
    yield f'<text x="{right}" y="{bottom + 34}" text-anchor="end">offered records/s</text>'
    for rate in rates:
        yield f'<path d="M{x(rate):.0f} {TOP}V{bottom}" stroke="#ddd"/>'
        yield f'<text x="{x(rate):.0f}" y="{bottom + 16}" text-anchor="middle">{rate / 1000:g}k</text>'
    for value in (10.0**power for power in powers):
        yield f'<path d="M{LEFT} {y(value):.0f}H{right}" stroke="#ddd"/>'
        yield f'<text x="{LEFT - 6}" y="{y(value) + 4:.0f}" text-anchor="end">{value:,g} ms</text>'
    for curve, color in zip(curves.values(), COLORS, strict=False):
        points = " ".join(f"{x(rate):.1f},{y(value):.1f}" for rate, value in sorted(curve.items()))
        yield f'<polyline points="{points}" fill="none" stroke="{color}" stroke-width="2"/>'
