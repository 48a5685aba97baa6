<!-- Draws one figure of a service over time. The pointer or the arrow keys choose the time whose value is shown. -->
<script lang="ts">
  import type { History, HistoryPoint } from "../../api/types";
  import { hourAndMinute, orDash } from "../../text/format";
  import { ceiling, markTone, paths, type Figure } from "./figures";

  interface Props {
    service: string;
    figure: Figure;
    points: HistoryPoint[];
    history: History;
    /** The chosen time, which all charts share. Without one, a chart shows its latest value. */
    chosen: number | null;
  }
  let { service, figure, points, history, chosen = $bindable() }: Props = $props();

  const height = 76;
  const floor = height - 2;
  const keySteps: Record<string, number> = {
    ArrowLeft: -1,
    ArrowDown: -1,
    ArrowRight: 1,
    ArrowUp: 1,
    PageDown: -10,
    PageUp: 10,
    Home: -Infinity,
    End: Infinity,
  };
  let width = $state(0);

  const last = $derived(points.length - 1);
  const place = $derived(chosen === null ? last : Math.max(0, points.filter((one) => one.at <= chosen!).length - 1));
  const point = $derived(points[place]);
  const value = $derived(figure.value(point));
  const note = $derived(figure.note?.(point) ?? (value == null && point.requests !== 0 ? "no report" : undefined));
  const top = $derived(ceiling(Math.max(figure.least, ...points.map((one) => figure.value(one) ?? 0)), figure.base));

  const x = (at: number) => Math.min(1, (at - history.from) / (history.until - history.from)) * (width - 4) + 2;
  const y = (amount: number) => floor - (amount / top) * (floor - 4);
  const middle = (index: number) => x((points[index].at + (points[index + 1]?.at ?? history.until)) / 2);

  function drawn(valueOf: Figure["value"]) {
    const amounts = points.map(valueOf);
    return paths(
      amounts.map((amount, index) => (amount == null ? null : [middle(index), y(amount)])),
      floor,
    );
  }
  const main = $derived(drawn(figure.value));

  function onpointermove({ clientX, currentTarget }: PointerEvent & { currentTarget: HTMLElement }) {
    const share = (clientX - currentTarget.getBoundingClientRect().left) / width;
    chosen = history.from + share * (history.until - history.from);
  }

  function onkeydown(event: KeyboardEvent) {
    const step = keySteps[event.key];
    if (!step) return;
    event.preventDefault();
    chosen = points[Math.max(0, Math.min(last, place + step))].at;
  }
</script>

<figure data-tone={figure.tone}>
  <figcaption>
    <p class="row muted small">
      <span class="grow">{figure.title}</span>
      <span class="figures">{hourAndMinute(point.at)}</span>
    </p>
    <p class="truncate figures"><strong>{orDash(value, figure.format)}</strong> <span class="muted small">{note}</span></p>
  </figcaption>
  <div
    class="plot"
    role="slider"
    tabindex="0"
    aria-label="{figure.title} of {service} over time"
    aria-valuemin={0}
    aria-valuemax={last}
    aria-valuenow={place}
    aria-valuetext="{hourAndMinute(point.at)}: {value == null ? 'no value' : figure.format(value)}{note ? `, ${note}` : ''}"
    bind:clientWidth={width}
    {onpointermove}
    {onkeydown}
    onpointerleave={() => (chosen = null)}
    onblur={() => (chosen = null)}
  >
    <p class="scale" aria-hidden="true">{figure.format(top)}</p>
    <svg {height} aria-hidden="true">
      <path class="grid" d="M0,{y(top)}H{width}M0,{floor}H{width}" />
      {#each history.marks as mark, index (index)}
        <path class="mark" data-tone={markTone(mark)} d="M{x(mark.at)},{y(top)}V{floor}" />
      {/each}
      <path class="area" d={main.area} />
      {#if figure.other}<path class="line other" d={drawn(figure.other).line} />{/if}
      <path class="line" d={main.line} />
      {#if chosen !== null}
        <path class="cursor" d="M{middle(place)},{y(top)}V{floor}" />
        {#if value != null}<circle cx={middle(place)} cy={y(value)} r="3" />{/if}
      {/if}
    </svg>
    <p class="scale times" aria-hidden="true">
      <span>{hourAndMinute(history.from)}</span>
      <span>{hourAndMinute((history.from + history.until) / 2)}</span>
      <span>{hourAndMinute(history.until)}</span>
    </p>
  </div>
</figure>

<style>
  figure {
    min-width: 0;
  }
  strong {
    margin-right: 2px;
    font-size: 16px;
    font-weight: 600;
    letter-spacing: -0.02em;
  }
  .plot {
    margin-top: 4px;
    border-radius: 2px;
    touch-action: pan-y;
  }
  svg {
    display: block;
    width: 100%;
    fill: none;
  }
  .scale {
    color: var(--muted);
    font-size: 11px;
    line-height: 1.3;
  }
  .times {
    display: flex;
    justify-content: space-between;
    margin-top: 2px;
  }
  .grid {
    stroke: var(--line);
  }
  .cursor {
    stroke: var(--muted);
  }
  .mark {
    stroke: var(--fill);
    stroke-dasharray: 2 3;
  }
  .area {
    fill: var(--fill);
    opacity: 0.12;
  }
  .line {
    stroke: var(--fill);
    stroke-width: 1.5;
    stroke-linecap: round;
    stroke-linejoin: round;
  }
  .other {
    stroke: var(--old-fill);
    stroke-width: 1.25;
  }
  circle {
    fill: var(--fill);
  }
</style>
