// Time series. The legend has the latest values as text, or those under the cursor, which the arrow keys also move.
import { useLayoutEffect, useRef, useState } from "../vendor/hooks.js";
import uPlot from "../vendor/uplot.js";
import { html, theme } from "./core.js";
import { byteRate, bytes, compact, count, duration, time } from "./format.js";
import { Name } from "./text.js";

/** @typedef {{label: string, values: (number | null)[]}} Series */
/** @typedef {{title: string, hint?: string, times: number[], series: Series[], format?: (value: number) => string, height?: number}} ChartProps */

const COLOURS = 8;
const SHORTEST_SPAN_MS = 60_000;
const BINARY_STEPS = Array.from({ length: 60 }, (_, power) => 2 ** power);
const WHOLE_STEPS = Array.from({ length: 57 }, (_, at) => [1, 2, 5][at % 3] * 10 ** Math.floor(at / 3));
const TIME_STEPS = [
  0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5,
  ...WHOLE_STEPS.filter((ms) => ms < 30_000),
  ...[0.5, 1, 2, 5, 10, 15, 30, 60, 120, 180, 360, 720].map((minutes) => minutes * 60_000),
  ...WHOLE_STEPS.map((days) => days * 86_400_000),
];
/** The distances between ticks that give round labels in each format. @type {Map<unknown, number[]>} */
const STEPS = new Map([[bytes, BINARY_STEPS], [byteRate, BINARY_STEPS], [count, WHOLE_STEPS], [duration, TIME_STEPS]]);

/** The values between two gaps, which no line shows. @param {uPlot} plot @param {number} line */
const isolated = ({ data }, line) => [...data[line]].flatMap((value, at, all) => (value != null && all[at - 1] == null && all[at + 1] == null ? [at] : []));

/** @param {HTMLElement} element @param {number} lines @param {(value: number) => string} format @returns {Omit<uPlot.Options, "width" | "height">} */
function plotOptions(element, lines, format) {
  const style = getComputedStyle(element);
  const axis = { stroke: () => style.color, font: `11px ${style.fontFamily}`, ticks: { show: false } };
  const steps = STEPS.has(format) && { incrs: STEPS.get(format) };
  const colours = Array.from({ length: lines }, (_, at) => style.getPropertyValue(`--series-${at % COLOURS}`));
  return {
    ms: 1,
    legend: { show: false },
    cursor: { y: false, drag: { x: false, y: false } },
    padding: [8, 22, 0, 0],
    scales: {
      x: { range: ({ data: [times] }) => [Math.min(times[0], times[times.length - 1] - SHORTEST_SPAN_MS), times[times.length - 1]] },
      y: { range: (_, min, max) => [Math.min(0, min), max > 0 ? max * 1.1 : 1] },
    },
    axes: [
      {
        ...axis, size: 26, gap: 8, space: 75, grid: { show: false },
        values: (_plot, ticks, _axis, _space, step) => ticks.map((ms) => time(ms).slice(11, step < 60_000 ? 19 : 16)),
      },
      {
        ...axis, ...steps, space: 28, grid: { stroke: "#8894a433", width: 1 },
        values: (_, ticks) => ticks.map((value) => format(value)),
        size: (_, labels) => 12 + 6.5 * Math.max(3, ...(labels ?? []).map((label) => label.length)),
      },
    ],
    series: [{}, ...colours.map((stroke, line) => ({
      stroke, width: 1.75, fill: line === 0 ? `${stroke}1a` : undefined, points: { show: false, filter: isolated, size: 4, fill: stroke },
    }))],
  };
}

/** @param {Required<ChartProps> & {onCursor: (index: number | null) => void}} props */
function Plot({ title, times, series, format, height, onCursor }) {
  const element = useRef(/** @type {HTMLElement | null} */ (null));
  const plot = useRef(/** @type {uPlot | null} */ (null));
  // A line that is zero throughout would only cover the first one.
  const drawn = series.map(({ values }, line) => (line === 0 || values.some(Number) ? values : []));
  /** @type {uPlot.AlignedData} */
  const data = [times, ...drawn.map((values) => times.map((_, at) => (values[at] == null ? null : Number(values[at]))))];
  useLayoutEffect(() => {
    const parent = /** @type {HTMLElement} */ (element.current);
    const size = () => ({ width: parent.clientWidth, height });
    const hooks = { setCursor: [(/** @type {uPlot} */ { cursor }) => onCursor(cursor.idx ?? null)] };
    const chart = (plot.current = new uPlot({ ...plotOptions(parent, series.length, format), ...size(), hooks }, data, parent));
    const [observer, scheme] = [new ResizeObserver(() => chart.setSize(size())), matchMedia("(prefers-color-scheme: dark)")];
    observer.observe(parent);
    scheme.onchange = () => chart.redraw();
    const unsubscribe = theme.subscribe(() => chart.redraw());
    return () => {
      unsubscribe();
      scheme.onchange = null;
      observer.disconnect();
      chart.destroy();
    };
  }, [title, series.length, height]);
  useLayoutEffect(() => plot.current?.setData(data), [times, series]);
  /** @param {KeyboardEvent} event */
  const onKeyDown = ({ key }) => {
    const [chart, step] = [plot.current, { ArrowLeft: -1, ArrowRight: 1 }[key]];
    const next = step && times[(chart?.cursor.idx ?? times.length - 1) + step];
    if (next) chart?.setCursor({ left: chart.valToPos(next, "x"), top: 0 });
  };
  return html`<div class="plot" ref=${element} style=${{ height: `${height}px` }} role="img" aria-label=${`Chart: ${title}`} tabindex="0"
    onKeyDown=${onKeyDown} onBlur=${() => plot.current?.setCursor({ left: -10, top: -10 })} />`;
}

/** @param {ChartProps} props */
export function Chart({ title, hint, times, series, format = compact, height = 160 }) {
  const [cursor, setCursor] = useState(/** @type {number | null} */ (null));
  const hasLine = times.length > 1 && series.some(({ values }) => values.some((value) => value != null));
  /** @param {Series} line @param {number} at */
  const entry = ({ label, values }, at) => {
    const value = values[cursor ?? times.length - 1];
    return html`<li>
      <span class="chart-key" style=${{ background: `var(--series-${at % COLOURS})` }} />
      <${Name} value=${label} /> <b>${value == null ? "–" : format(value)}</b>
    </li>`;
  };
  return html`<section class="card chart">
    <div class="spread"><h2>${title}</h2><span class="muted small">${cursor === null ? hint : time(times[cursor]).slice(11)}</span></div>
    ${hasLine
      ? html`<${Plot} ...${{ title, times, series, format, height }} onCursor=${setCursor} />`
      : html`<p class="plot blank" style=${{ height: `${height}px` }}>${times.length > 1 ? "No activity in this period" : "Collecting the first samples"}</p>`}
    <ul class="chart-legend">${series.map(entry)}</ul>
  </section>`;
}
