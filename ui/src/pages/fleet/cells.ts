// Decodes the fleet's layout and its map, in which one byte describes each target.
import type { FleetLayout } from "../../api/types";

export interface Zone {
  region: string;
  zone: string;
  /** The indexes of the zone's targets, in ascending order. */
  targets: number[];
}

const chunkSize = 1024;
export const healthNames = ["Removed", "Idle", "Healthy", "Starting", "Unhealthy", "Unreachable", "Cordoned"] as const;
export type Health = (typeof healthNames)[number];

export const healthOf = (cell: number): Health => healthNames[cell & 7] ?? "Removed";
/** One more than the place of the cell's release in the map's list, or 0 for none. */
export const releaseOf = (cell: number) => cell >> 3;

const decode = (base64: string) => Uint8Array.from(atob(base64), (character) => character.charCodeAt(0));

/** Reads LEB128 numbers, each of which is the distance from the index before. */
function indexesOf(base64: string): number[] {
  const indexes = [];
  let index = 0;
  let weight = 1;
  for (const byte of decode(base64)) {
    index += (byte & 127) * weight;
    weight = byte & 128 ? weight * 128 : 1;
    if (weight === 1) indexes.push(index);
  }
  return indexes;
}

export const zonesOf = (layout: FleetLayout): Zone[] =>
  layout.zones.map((zone) => ({ ...zone, targets: indexesOf(zone.targets) }));

export const countOf = (zones: Zone[]) => zones.reduce((sum, { targets }) => sum + targets.length, 0);

/** The chunks of the map that have arrived. Merging gives a new object, so that the page notices the change. */
export class Cells {
  constructor(private chunks: { tag: string; bytes: Uint8Array }[] = []) {}

  at(index: number): number {
    return this.chunks[Math.floor(index / chunkSize)]?.bytes[index % chunkSize] ?? 0;
  }

  get known(): string | undefined {
    return this.chunks.flatMap(({ tag }) => tag).join(".") || undefined;
  }

  merge(changed: { number: number; tag: string; cells: string }[]): Cells {
    if (changed.length === 0) return this;
    const chunks = this.chunks.slice();
    for (const { number, tag, cells } of changed) chunks[number] = { tag, bytes: decode(cells) };
    return new Cells(chunks);
  }
}
