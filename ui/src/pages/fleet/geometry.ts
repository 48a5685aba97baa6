// Arranges the zones of the fleet map, with cells as large as the number of targets allows.
import { countOf, type Zone } from "./cells";

export interface Panel {
  zone: Zone;
  /** The corner of the first cell. The zone's name is above it. */
  x: number;
  y: number;
  columns: number;
}

export interface Geometry {
  panels: Panel[];
  panelWidth: number;
  height: number;
  /** The distances from one cell to the next, including the gap. */
  stepX: number;
  stepY: number;
  gap: number;
  /** Whether a cell is a tile with room for its target's name. */
  named: boolean;
}

export const mostNamedTargets = 60;
export const labelHeight = 28;
const panelGap = 20;
const wantedHeight = 520;

function place(zones: Zone[], across: number, panelWidth: number, stepX: number, stepY: number) {
  const columns = Math.max(1, Math.floor(panelWidth / stepX + 0.001));
  const panels: Panel[] = [];
  let height = -panelGap;
  for (let start = 0; start < zones.length; start += across) {
    const row = zones.slice(start, start + across);
    const y = height + panelGap + labelHeight;
    panels.push(...row.map((zone, column) => ({ zone, x: column * (panelWidth + panelGap), y, columns })));
    height = y + stepY * Math.max(...row.map(({ targets }) => Math.ceil(targets.length / columns)));
  }
  return { panels, panelWidth, height, stepX, stepY };
}

export const isNamed = (zones: Zone[]) => countOf(zones) <= mostNamedTargets;

export function arrange(zones: Zone[], width: number): Geometry {
  const fitting = Math.max(1, Math.floor(width / 200));
  const across = Math.ceil(zones.length / Math.ceil(zones.length / fitting));
  const panelWidth = Math.floor((width + panelGap) / across - panelGap);
  if (isNamed(zones)) {
    const stepX = panelWidth / Math.max(1, Math.floor(panelWidth / 150));
    return { ...place(zones, across, panelWidth, stepX, 58), gap: 6, named: true };
  }
  const steps = [28, 22, 18, 14, 11, 9, 7, 6, 5, 4, 3];
  const step = steps.find((size) => place(zones, across, panelWidth, size, size).height <= wantedHeight) ?? 3;
  return {
    ...place(zones, across, panelWidth, step, step),
    gap: step >= 18 ? 3 : step >= 9 ? 2 : step >= 5 ? 1 : 0,
    named: false,
  };
}

/** A cell, as the place of its panel and its place in that panel. */
export type Spot = [panel: number, cell: number];

export function cornerOf({ panels, stepX, stepY }: Geometry, [panel, cell]: Spot) {
  const { x, y, columns } = panels[panel];
  return { x: x + (cell % columns) * stepX, y: y + Math.floor(cell / columns) * stepY };
}

export function spotAt({ panels, stepX, stepY }: Geometry, pointX: number, pointY: number): Spot | undefined {
  for (const [panel, { zone, x, y, columns }] of panels.entries()) {
    const column = Math.floor((pointX - x) / stepX);
    const cell = Math.floor((pointY - y) / stepY) * columns + column;
    if (column >= 0 && column < columns && cell >= 0 && cell < zone.targets.length) return [panel, cell];
  }
}

/** The cell that an arrow key leads to. Past the edge of a zone, that is the nearest cell of the next zone. */
export function neighbor({ panels }: Geometry, [panel, cell]: Spot, key: string): Spot | undefined {
  const { columns, zone } = panels[panel];
  const step = { ArrowRight: 1, ArrowLeft: -1, ArrowDown: columns, ArrowUp: -columns, PageDown: Infinity, PageUp: -Infinity }[
    key
  ];
  if (step === undefined) return undefined;
  if (cell + step < 0) return panel > 0 ? [panel - 1, panels[panel - 1].zone.targets.length - 1] : [panel, 0];
  if (cell + step >= zone.targets.length) return panel + 1 < panels.length ? [panel + 1, 0] : [panel, zone.targets.length - 1];
  return [panel, cell + step];
}
