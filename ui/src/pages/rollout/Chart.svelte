<!-- Draws one figure of the new release over the time of a bake, with that of the old release and the limit. -->
<script lang="ts">
  import "uplot/dist/uPlot.min.css";
  import { untrack } from "svelte";
  import uPlot from "uplot";
  import { theme } from "../../shell/theme.svelte";
  import { duration, orDash } from "../../text/format";

  interface Line {
    name: string;
    values: (number | null)[];
  }
  interface Props {
    title: string;
    /** The milliseconds since the start of the bake. */
    times: number[];
    lead: Line;
    other?: Line;
    limit: Line;
    format: (value: number) => string;
    /** The vertical axis reaches at least this value, so that noise does not look like a trend. */
    least: number;
    /** Stands in the place of the chart while the new release has no value. */
    emptyText?: string;
  }
  let { title, times, lead, other, limit, format, least, emptyText = "No requests yet" }: Props = $props();

  const height = 168;
  let frame: HTMLElement;
  let width = $state(0);
  let pointed = $state<number | null>(null);
  let plot = $state.raw<uPlot>();

  const data = $derived([times, other?.values ?? times.map(() => null), limit.values, lead.values] as uPlot.AlignedData);
  const empty = $derived(lead.values.every((value) => value === null));
  const place = $derived(Math.min(pointed ?? Infinity, times.length - 1));
  const value = $derived(lead.values[place]);
  const over = $derived(value != null && value > 0 && value >= (limit.values[place] ?? Infinity));

  $effect(() => {
    const colors = theme.colors("accent-fill", "old-fill", "warn-fill", "line", "muted");
    const axis = { stroke: colors.muted, font: "11px Inter, system-ui, sans-serif", ticks: { show: false } };
    // A single reading makes no line, so it is drawn as a dot.
    const points = {
      show: (chart: uPlot, series: number) => Array.from(chart.data[series]).filter((one) => one != null).length === 1,
    };
    const fade = ({ ctx, bbox }: uPlot) => {
      const gradient = ctx.createLinearGradient(0, bbox.top, 0, bbox.top + bbox.height);
      gradient.addColorStop(0, colors["accent-fill"].replace(")", ", 0.25)"));
      gradient.addColorStop(1, colors["accent-fill"].replace(")", ", 0.02)"));
      return gradient;
    };
    const options: uPlot.Options = {
      width: frame.clientWidth,
      height,
      padding: [8, 18, 0, 0],
      legend: { show: false },
      cursor: { y: false, drag: { x: false }, sync: { key: "bake" }, points: { size: 6 } },
      scales: {
        x: { time: false, range: (_, __, most) => [0, Math.max(most, 5000)] },
        y: { range: (_, __, most) => [0, 1.12 * Math.max(most ?? 0, least)] },
      },
      axes: [
        {
          ...axis,
          size: 24,
          space: 64,
          grid: { show: false },
          incrs: [1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 1800, 3600, 14_400, 86_400].map((seconds) => 1000 * seconds),
          values: (_, marks) => marks.map(duration),
        },
        { ...axis, size: 56, space: 30, grid: { stroke: colors.line, width: 1 }, values: (_, marks) => marks.map(format) },
      ],
      series: [
        {},
        { stroke: colors["old-fill"], width: 1.5, points },
        { stroke: colors["warn-fill"], width: 1.5, dash: [5 * devicePixelRatio, 4 * devicePixelRatio], points },
        { stroke: colors["accent-fill"], width: 2, fill: fade, points },
      ],
      hooks: { setCursor: [(chart) => (pointed = chart.cursor.idx ?? null)] },
    };
    const created = untrack(() => new uPlot(options, data, frame));
    plot = created;
    return () => created.destroy();
  });

  $effect(() => plot?.setData(data));
  $effect(() => {
    if (width > 0) plot?.setSize({ width, height });
  });
</script>

<figure aria-label={title}>
  <figcaption>
    <h3 class="row muted">
      <span class="grow">{title}</span>
      {#if pointed !== null}<span class="small">after {duration(times[place])}</span>{/if}
    </h3>
    <dl class="figures">
      <div>
        <dt class="truncate"><i class="lead"></i>{lead.name}</dt>
        <dd class={{ over }}>
          {orDash(value, format)}{#if over}<span aria-hidden="true"> ▲</span><span class="unseen">, over the limit</span>{/if}
        </dd>
      </div>
      {#if other}
        <div>
          <dt class="truncate"><i></i>{other.name}</dt>
          <dd class="muted">{orDash(other.values[place], format)}</dd>
        </div>
      {/if}
      <div>
        <dt class="truncate"><i class="limit"></i>{limit.name}</dt>
        <dd class="muted">{orDash(limit.values[place], format)}</dd>
      </div>
    </dl>
  </figcaption>
  <div class={["frame", { empty }]} aria-hidden="true" style:height="{height}px" bind:this={frame} bind:clientWidth={width}></div>
  {#if empty}<p class="muted small">{emptyText}</p>{/if}
</figure>

<style>
  figure {
    position: relative;
    padding: 14px 6px 8px;
    box-shadow:
      -1px -1px var(--line),
      0 -1px var(--line);
  }
  figcaption {
    padding: 0 14px 6px;
  }
  h3 {
    color: var(--text);
  }
  h3 .small {
    color: var(--muted);
    font-weight: 400;
  }
  dl {
    display: flex;
    gap: 22px;
    margin-top: 6px;
  }
  dt {
    color: var(--muted);
    font-size: 12px;
  }
  dd {
    position: relative;
    font-size: 19px;
    font-weight: 600;
    letter-spacing: -0.02em;
    line-height: 1.3;
    white-space: nowrap;
  }
  dd.muted {
    font-weight: 450;
  }
  dd span {
    margin-left: 4px;
    font-size: 11px;
    vertical-align: middle;
  }
  .over {
    color: var(--warn);
  }
  i {
    display: inline-block;
    width: 12px;
    margin-right: 5px;
    border-top: 2px solid var(--old-fill);
    vertical-align: middle;
  }
  .lead {
    border-top: 3px solid var(--accent-fill);
  }
  .limit {
    border-top: 2px dashed var(--warn-fill);
  }
  .frame {
    overflow: hidden;
  }
  .empty {
    visibility: hidden;
  }
  p {
    position: absolute;
    inset: auto 20px 22px;
    display: grid;
    place-items: center;
    height: 146px;
    padding: 16px;
    border: 1px dashed var(--line-strong);
    border-radius: 8px;
    text-align: center;
  }
  .frame :global(.u-cursor-x) {
    border-right: 1px solid var(--line-strong);
  }
</style>
