// Places a directed graph on a grid, so that its links run from left to right and cross no box.

/** @typedef {{column: number, row: number, parents: Cell[]}} Cell */
/** @typedef {{from: string, to: string}} Link */

/** A box is centred on only this many of its children, so that it is visible without scrolling. */
const CHILDREN_IN_VIEW = 7;

/** The nodes in an order in which only links that close a cycle point backwards. @param {Link[]} links */
function sorted(links) {
  const [seen, finished] = [new Set(), /** @type {string[]} */ ([])];
  /** @param {string} id */
  const visit = (id) => {
    if (seen.has(id)) return;
    seen.add(id);
    links.filter(({ from }) => from === id).reverse().forEach(({ to }) => visit(to));
    finished.unshift(id);
  };
  const sources = links.map(({ from }) => from);
  [...sources.filter((id) => !links.some(({ to }) => to === id)).reverse(), ...sources].forEach(visit);
  return finished;
}

/** Gives the cells of each column their rows: near their parents, and then parents near their children. @param {Cell[][]} columns */
function assignRows(columns) {
  /** @param {Cell[]} column @param {(cell: Cell) => Cell[]} neighbours */
  const align = (column, neighbours) => {
    for (const cell of column) {
      const others = neighbours(cell);
      if (others.length) cell.row = others.reduce((sum, { row }) => sum + row, 0) / others.length;
    }
    column.sort((a, b) => a.row - b.row).forEach((cell, at) => (cell.row = Math.max(cell.row, at ? column[at - 1].row + 1 : 0)));
  };
  columns.forEach((column) => align(column, (cell) => cell.parents));
  align(columns[0], (cell) => columns[1]?.filter(({ parents }) => parents.includes(cell)).slice(0, CHILDREN_IN_VIEW) ?? []);
}

/**
 * Returns the cell of each node, and for each link the cells that it passes, from its start to its end.
 * A link gets an empty cell in each column that it skips.
 * @param {Link[]} links
 */
export function layOut(links) {
  /** @type {Cell[][]} */
  const columns = [];
  /** @type {Record<string, Cell>} */
  const cells = Object.create(null);
  /** @param {number} column */
  const add = (column) => {
    /** @type {Cell} */
    const cell = { column, row: 0, parents: [] };
    (columns[column] ??= []).push(cell);
    return cell;
  };
  for (const id of sorted(links)) {
    cells[id] = add(Math.max(0, ...links.filter(({ from, to }) => to === id && from in cells).map(({ from }) => cells[from].column + 1)));
  }
  const paths = links.map(({ from, to }) => {
    const [left, right] = [cells[from], cells[to]].sort((a, b) => a.column - b.column);
    const chain = [left, ...Array.from({ length: right.column - left.column - 1 }, (_, at) => add(left.column + at + 1)), right];
    if (left !== right) chain.slice(1).forEach((cell, at) => cell.parents.push(chain[at]));
    return left === cells[from] ? chain : chain.reverse();
  });
  assignRows(columns);
  return { cells, paths, columns: columns.length, rows: Math.max(...columns.map((column) => column[column.length - 1].row + 1)) };
}
