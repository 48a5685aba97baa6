// Paints the fleet map on a canvas.
import { theme } from "../../shell/theme.svelte";
import { plural } from "../../text/format";
import { type Cells, type Health, healthOf, releaseOf } from "./cells";
import { cornerOf, type Geometry, labelHeight } from "./geometry";

/** How a cell looks. The sign tells states apart without color, where a cell has room for it. */
export interface Look {
  label: string;
  color: string;
  sign: string;
}

const signs: Record<Health, string> = {
  Removed: "",
  Idle: "",
  Healthy: "✓",
  Starting: "…",
  Unhealthy: "!",
  Unreachable: "?",
  Cordoned: "–",
};
const smallestWithSign = 14;
const releaseColors = ["#0e93b0", "#8f9bd0", "#d473b0", "#5b8def", "#86a83c", "#b98a5a"];

/** The look of each of the 256 values of a cell. With `releases` the map is colored by release, and else by health. */
export function looksOf(releases?: string[]): Look[] {
  const colors = theme.colors("good-fill", "accent-fill", "bad-fill", "warn-fill", "old-fill", "line-strong");
  const byHealth: Record<Health, string> = {
    Removed: colors["line-strong"],
    Idle: colors["line-strong"],
    Healthy: colors["good-fill"],
    Starting: colors["accent-fill"],
    Unhealthy: colors["bad-fill"],
    Unreachable: colors["warn-fill"],
    Cordoned: colors["old-fill"],
  };
  return Array.from({ length: 256 }, (_, cell) => {
    const [health, place] = [healthOf(cell), releaseOf(cell) - 1];
    const sign = signs[health];
    if (!releases) return { label: health, color: byHealth[health], sign };
    if (place < 0) return { label: "Not running", color: byHealth.Idle, sign: "" };
    if (!releases[place] || !releaseColors[place]) return { label: "Older releases", color: colors["old-fill"], sign };
    return { label: releases[place], color: releaseColors[place], sign };
  });
}

function shortened(context: CanvasRenderingContext2D, text: string, width: number) {
  let shown = text;
  for (let length = text.length; length > 0 && context.measureText(shown).width > width; length--)
    shown = `${text.slice(0, length)}…`;
  return shown;
}

export function draw(canvas: HTMLCanvasElement, geometry: Geometry, cells: Cells, looks: Look[], names: Map<number, string>) {
  const { panels, panelWidth, stepX, stepY, gap, named } = geometry;
  const colors = theme.colors("text", "muted", "surface", "page", "line");
  const [width, height] = [stepX - gap, stepY - gap];
  const context = canvas.getContext("2d")!;
  // Browsers refuse a canvas with a side of more than about 16,000 pixels.
  const scale = Math.min(devicePixelRatio, 16_000 / geometry.height);
  canvas.width = canvas.clientWidth * scale;
  canvas.height = geometry.height * scale;
  context.scale(scale, scale);
  context.textBaseline = "middle";

  function write(text: string, x: number, y: number, room: number, font: string, color: string, align: CanvasTextAlign = "left") {
    Object.assign(context, { font: `${font} Inter, system-ui, sans-serif`, fillStyle: color, textAlign: align });
    context.fillText(shortened(context, text, room), x, y);
  }

  function box(x: number, y: number, boxWidth: number, boxHeight: number, radius: number, color: string) {
    context.fillStyle = color;
    context.beginPath();
    context.roundRect(x, y, boxWidth, boxHeight, radius);
    context.fill();
  }

  function tile(x: number, y: number, { label, color, sign }: Look, name: string) {
    box(x, y, width, height, 8, sign === signs.Unhealthy ? color : colors.line);
    box(x + 1, y + 1, width - 2, height - 2, 7, colors.page);
    box(x + 12, y + 15, 22, 22, 11, color);
    write(sign, x + 23, y + 26.5, 22, "700 12px", colors.surface, "center");
    write(name, x + 44, y + 18, width - 50, "580 13px", colors.text);
    write(label, x + 44, y + 35, width - 50, "12px", colors.muted);
  }

  /** Paints neighbors of one color as one stripe and then erases the gaps, which takes far fewer calls than a square for each. */
  function mosaic(panel: number) {
    const { zone, x: left, y: top, columns } = panels[panel];
    const shown = zone.targets.map((index) => looks[cells.at(index)]);
    const rows = Math.ceil(shown.length / columns);
    // Cells without gaps form one area, which is paler so that trouble stands out.
    context.globalAlpha = gap > 0 ? 1 : 0.55;
    for (let start = 0, end = 1; start < shown.length; end++) {
      if (end % columns !== 0 && shown[end]?.color === shown[start].color) continue;
      const { x, y } = cornerOf(geometry, [panel, start]);
      context.fillStyle = shown[start].color;
      context.fillRect(x, y, (end - start) * stepX, height);
      start = end;
    }
    context.globalAlpha = 1;
    for (let column = 0; column < columns; column++) context.clearRect(left + column * stepX + width, top, gap, rows * stepY);
    // A tiny cell has no room for its sign, so trouble is drawn larger: unhealthy as a dot, and unreachable as a square.
    for (const [place, { sign, color }] of shown.entries()) {
      if (sign !== signs.Unhealthy && sign !== signs.Unreachable) continue;
      const { x, y } = cornerOf(geometry, [panel, place]);
      if (sign === signs.Unhealthy) box(x - 2, y - 2, width + 4, height + 4, stepX, color);
      else box(x - 1, y - 1, width + 2, height + 2, 0, color);
    }
  }

  for (const [panel, { zone, x: left, y: top }] of panels.entries()) {
    const line = top - labelHeight / 2 - 2;
    write(`${zone.region} / ${zone.zone}`, left, line, panelWidth - 90, "580 12.5px", colors.text);
    const after = left + Math.min(panelWidth - 90, context.measureText(`${zone.region} / ${zone.zone}`).width) + 8;
    write(plural(zone.targets.length, "target"), after, line, 90, "12px", colors.muted);

    if (stepX < smallestWithSign) {
      mosaic(panel);
      continue;
    }
    for (const [place, index] of zone.targets.entries()) {
      const look = looks[cells.at(index)];
      const { x, y } = cornerOf(geometry, [panel, place]);
      if (named) {
        tile(x, y, look, names.get(index) ?? "");
        continue;
      }
      box(x, y, width, height, stepX / 6, look.color);
      if (look.sign !== signs.Healthy) write(look.sign, x + width / 2, y + height / 2, 20, "700 11px", colors.surface, "center");
    }
  }
}
