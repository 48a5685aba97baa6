<!-- The map of all targets by region and zone, which pointer and keyboard can explore. -->
<script lang="ts">
  import { api, body } from "../../api/client";
  import { about, query } from "../../api/query.svelte";
  import { router, to } from "../../shell/router.svelte";
  import { number } from "../../text/format";
  import { type Cells, healthOf, type Zone } from "./cells";
  import { draw, looksOf } from "./drawing";
  import { arrange, cornerOf, isNamed, mostNamedTargets, neighbor, type Spot, spotAt } from "./geometry";

  let { zones, cells, releases }: { zones: Zone[]; cells: Cells; releases?: string[] } = $props();

  let canvas: HTMLCanvasElement;
  let width = $state(0);
  let spot = $state.raw<Spot>();
  let fontIsLoaded = $state(false);
  void document.fonts.ready.then(() => (fontIsLoaded = true));

  const named = $derived(isNamed(zones));
  const releaseList = $derived(releases?.join(" "));
  const looks = $derived(looksOf(releaseList?.split(" ")));
  const few = query(() => (named ? api.GET("/v1/targets", { params: { query: { limit: mostNamedTargets } } }) : undefined), {
    on: about("target/"),
  });
  const names = $derived(new Map(few.data?.items.map(({ index, name }) => [index, name])));

  const byName = (a: number, b: number) => names.get(a)?.localeCompare(names.get(b) ?? "", "en", { numeric: true }) ?? 0;
  const ordered = $derived(named ? zones.map((zone) => ({ ...zone, targets: zone.targets.toSorted(byName) })) : zones);
  const geometry = $derived(arrange(ordered, width));

  $effect(() => {
    if (width > 0 && fontIsLoaded) draw(canvas, geometry, cells, looks, names);
  });

  const legend = $derived.by(() => {
    const counts = new Array<number>(looks.length).fill(0);
    for (const { targets } of zones) for (const index of targets) counts[cells.at(index)]++;
    const entries = new Map<string, { color: string; count: number }>();
    for (const [cell, { label, color }] of looks.entries()) {
      if (counts[cell] > 0) entries.set(label, { color, count: counts[cell] + (entries.get(label)?.count ?? 0) });
    }
    return [...entries];
  });

  const index = $derived(spot && ordered[spot[0]]?.targets[spot[1]]);
  const find = (index: number) => api.GET("/v1/targets", { params: { query: { index } } });

  /** The name is looked up only where the pointer rests, not for each cell on its way. */
  let rested = $state<number>();
  $effect(() => {
    const pointed = index;
    const timer = setTimeout(() => (rested = pointed), 120);
    return () => clearTimeout(timer);
  });
  const found = query(() => (rested === undefined || named ? undefined : find(rested)));
  const name = $derived(
    index === undefined ? undefined : (names.get(index) ?? found.data?.items.find((one) => one.index === index)?.name),
  );

  async function open() {
    if (index === undefined) return;
    const target = name ?? (await body(find(index)).catch(() => undefined))?.items[0]?.name;
    if (target) router.go(to.target(target));
  }

  function point({ clientX, clientY }: PointerEvent) {
    const { left, top } = canvas.getBoundingClientRect();
    spot = spotAt(geometry, clientX - left, clientY - top);
  }

  function onkeydown(event: KeyboardEvent) {
    const next = neighbor(geometry, spot && index !== undefined ? spot : [0, 0], event.key);
    if (!next) return;
    event.preventDefault();
    spot = next;
  }
</script>

<div class="padded">
  <button
    class={{ pointing: spot }}
    aria-label="Map of the fleet. The arrow keys choose a target, and Enter opens it."
    bind:clientWidth={width}
    onpointermove={point}
    onpointerdown={point}
    onpointerleave={({ pointerType }) => pointerType === "mouse" && (spot = undefined)}
    onfocus={({ currentTarget }) => currentTarget.matches(":focus-visible") && (spot ??= [0, 0])}
    onblur={() => (spot = undefined)}
    onclick={open}
    {onkeydown}
  >
    <canvas style:height="{geometry.height}px" bind:this={canvas}></canvas>
    {#if spot && index !== undefined}
      {const { x, y } = $derived(cornerOf(geometry, spot))}
      <span
        class="cursor"
        style:translate="{x}px {y}px"
        style:width="{geometry.stepX - geometry.gap}px"
        style:height="{geometry.stepY - geometry.gap}px"
        style:border-radius="{named ? 8 : 2}px"
      ></span>
      {#if !named && name}<span class="name" style:left="{Math.min(x, width - 120)}px" style:top="{y - 30}px">{name}</span>{/if}
    {/if}
  </button>
</div>
<div class="footer row wrap small">
  <ul class="row wrap grow" aria-label="Legend">
    {#each legend as [label, { color, count }] (label)}
      <li class="row">
        <span class="swatch" style:--fill={color}></span>{label} <span class="muted figures">{number(count)}</span>
      </li>
    {/each}
  </ul>
  <p class="muted" role="status">
    {#if name && index !== undefined}{name} · {healthOf(cells.at(index))}{releases
        ? ` · ${looks[cells.at(index)].label}`
        : ""}{/if}
  </p>
</div>

<style>
  button {
    position: relative;
    display: block;
    width: 100%;
    border-radius: 2px;
    outline-offset: 6px;
    cursor: default;
  }
  .pointing {
    outline: none;
    cursor: pointer;
  }
  canvas {
    display: block;
    width: 100%;
  }
  .cursor {
    position: absolute;
    top: 0;
    left: 0;
    box-shadow: 0 0 0 2px var(--text);
  }
  .name {
    position: absolute;
    padding: 2px 8px;
    border-radius: var(--radius-small);
    background: var(--text);
    color: var(--page);
    font-size: 12.5px;
    white-space: nowrap;
    pointer-events: none;
  }
  .footer {
    padding: 9px 16px;
    border-top: 1px solid var(--line);
  }
  ul {
    column-gap: 20px;
  }
</style>
