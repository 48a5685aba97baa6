// Turns a line of a program's output into pieces of plain text with the classes of their colors.
import Anser from "anser";
import { keepOnlyColors } from "../text/neutralize";

export interface Span {
  text: string;
  classes: string;
}

const longestLine = 4_000;
const mostSpans = 200;

/** A progress bar redraws its line after each carriage return, so only the last drawing counts. */
function lastDrawing(line: string): string {
  const drawings = line.split("\r");
  return drawings.findLast((drawing) => drawing.replace(/\x1b\[[0-9;?]*[a-zA-Z]/g, "") !== "") ?? "";
}

/** Maps every color to one of six hues, because an arbitrary color may be unreadable on the page's background. */
function hueOf(color: string | null, truecolor: string | null): string {
  const named = color?.match(/red|green|yellow|blue|magenta|cyan|black/)?.[0];
  if (named) return named;
  const cube = Number(color?.match(/palette-(\d+)/)?.[1]) - 16;
  const inCube = cube >= 0 && cube < 216;
  const channels = inCube ? [Math.floor(cube / 36), Math.floor(cube / 6) % 6, cube % 6] : truecolor?.split(",").map(Number);
  if (!channels) return "";
  const [red, green, blue] = channels.map((channel) => Number(channel > 0.6 * Math.max(...channels)));
  return ["black", "red", "green", "yellow", "blue", "magenta", "cyan", ""][red + 2 * green + 4 * blue];
}

export function parseAnsi(line: string): Span[] {
  const drawing = lastDrawing(line);
  const text = keepOnlyColors(drawing.length > longestLine ? `${drawing.slice(0, longestLine)}…` : drawing);
  if (!text.includes("\x1b")) return [{ text, classes: "" }];
  const spans = Anser.ansiToJson(text, { use_classes: true, remove_empty: true }).map((entry) => {
    const hue = hueOf(entry.bg, entry.bg_truecolor).replace("black", "") || hueOf(entry.fg, entry.fg_truecolor);
    const styles = entry.decorations.filter((name) => ["bold", "dim", "italic", "underline"].includes(name));
    return { text: entry.content, classes: [hue, ...styles].join(" ") };
  });
  const rest = spans.splice(mostSpans).map((span) => span.text);
  return rest.length > 0 ? [...spans, { text: rest.join(""), classes: "" }] : spans;
}

export const plainText = (line: string) => parseAnsi(line).reduce((all, { text }) => all + text, "");
