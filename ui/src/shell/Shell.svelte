<!-- The frame around every page: navigation, the warning about stale data, keyboard shortcuts and dialogs. -->
<script lang="ts">
  import { WifiOff } from "lucide";
  import { onMount } from "svelte";
  import ActionDialog from "../actions/ActionDialog.svelte";
  import { actions } from "../actions/action.svelte";
  import { live } from "../api/live.svelte";
  import { session } from "../api/session.svelte";
  import Icon from "../components/Icon.svelte";
  import { timeOfDay } from "../text/format";
  import Help from "./Help.svelte";
  import OfferedLink from "./OfferedLink.svelte";
  import Palette from "./Palette.svelte";
  import { router } from "./router.svelte";
  import { routeOf } from "./routes";
  import Sidebar from "./Sidebar.svelte";

  let main: HTMLElement;
  let overlay = $state<"palette" | "help">();
  let shownPath = router.path;
  const route = $derived(routeOf(router.path));

  onMount(() => live.start());

  $effect(() => {
    if (router.path === shownPath) return;
    shownPath = router.path;
    actions.open = undefined;
    scrollTo(0, 0);
    (main.querySelector("h1") ?? main).focus({ preventScroll: true });
  });

  function onkeydown(event: KeyboardEvent) {
    const typing = (event.target as Element).closest("input, select, dialog");
    const command = event.ctrlKey || event.metaKey;
    if (command && event.key === "k" && !actions.open) {
      overlay = overlay === "palette" ? undefined : "palette";
    } else if (typing || command) {
      return;
    } else if (event.key === "?") {
      overlay = "help";
    } else if (event.key === "/") {
      const search = main.querySelector<HTMLInputElement>("input[type=search]");
      if (search) search.focus();
      else overlay = "palette";
    } else {
      return;
    }
    event.preventDefault();
  }
</script>

<svelte:window {onkeydown} />

<a class="skip button" href="#content">Skip to content</a>
<div class="shell">
  <Sidebar open={(which) => (overlay = which)} />
  <main id="content" tabindex="-1" bind:this={main}>
    {#if live.staleSince}
      <div class="stale row" role="alert" data-tone="warn">
        <Icon icon={WifiOff} />
        <p class="grow">
          <strong>This page is stale since {timeOfDay(live.staleSince)}.</strong>
          It will catch up when the server answers again.
        </p>
        <button class="button small" onclick={() => live.reconnect()}>Reconnect</button>
      </div>
    {/if}
    {#key router.path}
      <route.page {...route.properties} />
    {/key}
  </main>
</div>

{#if overlay === "palette"}<Palette close={() => (overlay = undefined)} />{/if}
{#if overlay === "help"}<Help close={() => (overlay = undefined)} />{/if}
<!-- A remedy in one dialog can open another, which must not inherit what was entered. -->
{#key actions.open}
  {#if actions.open}<ActionDialog action={actions.open} close={() => (actions.open = undefined)} />{/if}
{/key}
{#if session.offeredCode}<OfferedLink code={session.offeredCode} />{/if}
<div role="status">
  {#if actions.done}<p class="done">{actions.done}</p>{/if}
</div>

<style>
  .shell {
    display: grid;
    grid-template-columns: 208px minmax(0, 1fr);
    min-height: 100dvh;
  }
  .skip {
    position: fixed;
    z-index: 9;
    top: 8px;
    left: 8px;
  }
  .skip:not(:focus) {
    translate: 0 -60px;
  }
  .stale {
    position: sticky;
    z-index: 5;
    top: 0;
    padding: 8px 32px;
    border-bottom: 1px solid var(--fill);
    background: var(--wash);
    color: var(--tone);
  }
  .done {
    position: fixed;
    z-index: 6;
    right: 16px;
    bottom: 16px;
    max-width: calc(100vw - 32px);
    padding: 10px 16px;
    border-radius: var(--radius);
    background: var(--text);
    box-shadow: var(--shadow-raised);
    color: var(--page);
    font-weight: 500;
    pointer-events: none;
  }
  @media (max-width: 800px) {
    .shell {
      display: block;
    }
    .stale {
      padding-inline: 16px;
    }
  }
</style>
