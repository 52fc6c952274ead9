// A picture of exchanges, queues and the ways between them.
import { Card, classes, html, visible } from "../ui/index.js";
import { DELAYED_TYPE, hrefOf, textOf } from "./common.js";
import { layOut } from "./graph-layout.js";

/** @import { Cell } from "./graph-layout.js" */
/** @typedef {{kind: string, name: string, exists: boolean, type?: string, href?: string, caption?: string}} Vertex */
/** @typedef {{kind: string, source: Vertex, destination: Vertex, id: string | null, routing_key: string | null, arguments: object | null, label?: string}} Edge */
/** @typedef {{from: string, to: string, rules: Set<string>, isFallback: boolean, isTaken: boolean}} Arrow */

const BOX = { width: 150, height: 42 };
const STEP = { x: 340, y: 60 };
const MARGIN = 4;
/** The straight part of a line that carries its label. */
const LABEL_WIDTH = 140;

/** When a message takes this way. @param {Edge} edge */
export function ruleOf({ kind, routing_key, arguments: fields, label }) {
  if (label) return label;
  if (kind !== "binding") return kind === "alternate" ? "if unroutable" : "dead letters";
  return [routing_key, ...Object.entries(fields ?? {}).map(([key, value]) => `${key}=${textOf(value)}`)].filter(Boolean).join(" ");
}

/** @param {Vertex} vertex */
const idOf = ({ kind, name, caption }) => JSON.stringify([kind, name, caption]);

/** One arrow stands for all edges between two boxes. @param {Edge[]} edges @param {Edge[]} taken */
function arrowsOf(edges, taken) {
  /** @type {Map<string, Arrow>} */
  const arrows = new Map();
  for (const edge of [...edges, ...taken]) {
    const [from, to] = [edge.source, edge.destination].map(idOf);
    const key = JSON.stringify([from, to]);
    const arrow = arrows.get(key) ?? { from, to, rules: new Set(), isFallback: !["binding", "remote"].includes(edge.kind), isTaken: false };
    if (taken.includes(edge) && !arrow.isTaken) Object.assign(arrow, { isTaken: true, rules: new Set() });
    arrow.rules.add(ruleOf(edge));
    arrows.set(key, arrow);
  }
  return [...arrows.values()];
}

/** @param {Cell} cell */
const centreOf = ({ column, row }) => ({ x: MARGIN + column * STEP.x + BOX.width / 2, y: (row + 0.5) * STEP.y });

/** The line through some cells with its arrowhead, and the place of its label. @param {Cell[]} cells */
function shapeOf(cells) {
  const direction = Math.sign(cells[1].column - cells[0].column);
  const half = (direction * BOX.width) / 2;
  // A link that points back runs lower, so that it does not cover one that points forward.
  const points = cells.map(centreOf).map(({ x, y }) => ({ x, y: y + (direction < 0 ? 15 : 0) }));
  const [start, before, end] = [points[0], ...points.slice(-2)];
  if (!direction) {
    const [x, y] = [start.x + BOX.width / 2, start.y];
    return { line: `M${x - 6} ${y - 14}c44 -12 44 40 0 28m7 -3l-7 3 5 5`, x: x + 70, y: y - 14 };
  }
  // In a wide fan, only a label next to its box is clear. That place is free if no other line ends there.
  const straight = direction > 0 && cells[cells.length - 1].parents.length === 1 ? LABEL_WIDTH : 0;
  const curves = points.slice(1).map(({ x, y }, at) => {
    const middle = (points[at].x + x - straight) / 2;
    return `H${points[at].x + half}C${middle} ${points[at].y} ${middle} ${y} ${x - half - straight} ${y}h${straight}`;
  });
  const label = straight ? { x: end.x - half - straight / 2, y: end.y } : { x: (before.x + end.x) / 2, y: (before.y + end.y) / 2 };
  const head = `m${-7 * direction} -4l${7 * direction} 4 ${-7 * direction} 4`;
  return { line: `M${start.x + half} ${start.y}${curves.join("")}${head}`, ...label };
}

/** @param {{arrow: Arrow, x: number, y: number}} props */
function Label({ arrow, x, y }) {
  const text = visible([...arrow.rules].filter(Boolean).join(", "));
  return text && html`<span class=${classes("graph-label", arrow.isTaken && "taken")} title=${text} style=${{ left: `${x}px`, top: `${y}px` }}>${text}</span>`;
}

/** @param {{vhost: string, vertex: Vertex, cell: Cell, isTaken: boolean}} props */
function Box({ vhost, vertex: { kind, name, exists, type, href, caption }, cell, isTaken }) {
  const { x, y } = centreOf(cell);
  const note = caption ? visible(caption) : `${exists ? (type === DELAYED_TYPE ? "delayed" : (type ?? "")) : "missing"} ${kind}`;
  return html`<a class=${classes("graph-box", kind, isTaken && "taken", !exists && "bad")} href=${href ?? hrefOf(kind, { vhost, name })}
    title=${caption ? `${visible(name)} (${note})` : visible(name)}
    style=${{ left: `${x}px`, top: `${y}px`, width: `${BOX.width}px`, height: `${BOX.height}px` }}>
    <b class="clip">${visible(name)}</b><span class="clip muted">${note}</span>
  </a>`;
}

/** The edges in `taken` are highlighted. @param {{vhost: string, edges: Edge[], taken?: Edge[], note?: string}} props */
export function Graph({ vhost, edges, taken = [], note }) {
  const arrows = arrowsOf(edges, taken);
  if (!arrows.length) return null;
  const { cells, paths, columns, rows } = layOut(arrows);
  const verticesOf = (/** @type {Edge[]} */ list) => new Map(list.flatMap((edge) => [edge.source, edge.destination]).map((it) => [idOf(it), it]));
  const [vertices, reached, shapes] = [verticesOf([...edges, ...taken]), verticesOf(taken), paths.map(shapeOf)];
  return html`<${Card} hint=${note}>
    <div class="graph" role="group" aria-label="Picture of the bindings">
      <div>
        <svg aria-hidden="true" width=${(columns - 1) * STEP.x + BOX.width + 2 * MARGIN} height=${rows * STEP.y}>
          ${arrows.map((arrow, at) => html`<path class=${classes(arrow.isTaken && "taken", arrow.isFallback && "fallback")} d=${shapes[at].line} />`)}
        </svg>
        <div aria-hidden="true">${arrows.map((arrow, at) => html`<${Label} arrow=${arrow} ...${shapes[at]} />`)}</div>
        ${[...vertices].map(([id, vertex]) => html`<${Box} key=${id} vhost=${vhost} vertex=${vertex} cell=${cells[id]} isTaken=${reached.has(id)} />`)}
      </div>
    </div>
  <//>`;
}
