<!-- The navigation: a sidebar on wide screens, and a top bar on phones. -->
<script lang="ts">
  import { Keyboard, LogOut, Moon, Search, Sun } from "lucide";
  import { live } from "../api/live.svelte";
  import { session } from "../api/session.svelte";
  import Icon from "../components/Icon.svelte";
  import IconButton from "../components/IconButton.svelte";
  import Logo from "./Logo.svelte";
  import { router } from "./router.svelte";
  import { sections } from "./routes";
  import { theme } from "./theme.svelte";

  let { open }: { open: (overlay: "palette" | "help") => void } = $props();

  const [connection, tone] = $derived(
    live.connected ? ["Live", "good"] : live.staleSince ? ["Not live", "warn"] : ["Connecting", "idle"],
  );
</script>

<header>
  <div class="bar">
    <a class="home" href="/"><Logo /></a>
    <button class="search row muted" aria-keyshortcuts="Control+K" onclick={() => open("palette")}>
      <Icon icon={Search} size={14} /><span class="label grow">Go to…</span><kbd class="wide" aria-hidden="true">Ctrl K</kbd>
    </button>
    <nav aria-label="Main">
      {#each sections as { label, href, icon, covers } (href)}
        <a class="row" {href} aria-current={covers.test(router.path) ? "page" : undefined}>
          <span class="wide row"><Icon {icon} /></span>{label}
        </a>
      {/each}
    </nav>
    <div class="tools row">
      <span class="connection row grow small" role="status" aria-label="Connection" data-tone={tone}><i></i>{connection}</span>
      <span class="wide row"><IconButton icon={Keyboard} label="Keyboard shortcuts" onclick={() => open("help")} /></span>
      <IconButton
        icon={theme.dark ? Sun : Moon}
        label="Use the {theme.dark ? 'light' : 'dark'} theme"
        onclick={() => theme.toggle()}
      />
    </div>
    <div class="person row">
      <span class="avatar wide" data-tone="busy" aria-hidden="true">{session.person?.name[0]}</span>
      <div class="grow wide">
        <p class="truncate"><strong>{session.person?.name}</strong></p>
        <p class="muted small">{session.person?.role}</p>
      </div>
      <IconButton icon={LogOut} label="Sign out" onclick={() => session.signOut()} />
    </div>
  </div>
</header>

<style>
  header {
    border-right: 1px solid var(--line);
    background: var(--surface);
  }
  .bar {
    position: sticky;
    top: 0;
    display: flex;
    flex-direction: column;
    height: 100dvh;
    padding: 20px 12px 12px;
  }
  .home {
    padding: 0 6px;
    text-decoration: none;
  }
  .search {
    height: 32px;
    margin: 18px 0 12px;
    padding: 0 6px 0 9px;
    border: 1px solid var(--line);
    border-radius: var(--radius-small);
    font-size: 13px;
    text-align: left;
  }
  nav {
    display: flex;
    flex: 1;
    flex-direction: column;
    gap: 2px;
  }
  nav a {
    flex: none;
    gap: 10px;
    height: 32px;
    padding: 0 9px;
    border-radius: var(--radius-small);
    color: var(--muted);
    font-weight: 500;
    outline-offset: -2px;
    text-decoration: none;
  }
  nav a:hover,
  nav a[aria-current] {
    background: var(--sunken);
    color: var(--text);
  }
  nav a[aria-current] span {
    color: var(--accent);
  }
  .tools {
    gap: 2px;
    padding: 8px 0 8px 11px;
  }
  .connection {
    color: var(--tone);
    font-weight: 540;
    white-space: nowrap;
  }
  i {
    flex: none;
    width: 7px;
    height: 7px;
    border-radius: 50%;
    background: var(--fill);
    box-shadow: 0 0 0 3px color-mix(in srgb, var(--fill) 22%, transparent);
  }
  .person {
    padding: 12px 0 0 2px;
    border-top: 1px solid var(--line);
    line-height: 1.25;
  }
  .avatar {
    width: 28px;
    border-radius: 50%;
    background: var(--wash);
    color: var(--tone);
    font-weight: 600;
    line-height: 28px;
    text-align: center;
    text-transform: uppercase;
  }
  @media (max-width: 800px) {
    header {
      border-right: 0;
      border-bottom: 1px solid var(--line);
    }
    .bar {
      flex-flow: row wrap;
      align-items: center;
      gap: 8px 2px;
      height: auto;
      padding: 10px 10px 8px;
    }
    .home {
      flex: 1;
    }
    .wide {
      display: none;
    }
    .label {
      position: absolute;
      opacity: 0;
      width: 1px;
      overflow: hidden;
      white-space: nowrap;
    }
    .search,
    .tools,
    .person {
      margin: 0;
      padding: 0;
      border: 0;
    }
    .search {
      order: 1;
      padding: 0 7px;
    }
    .connection {
      margin-right: 8px;
    }
    .person {
      order: 2;
    }
    nav {
      flex: 1 0 100%;
      flex-direction: row;
      justify-content: space-between;
      gap: 0;
      order: 3;
      overflow-x: auto;
    }
    nav a {
      padding: 0 6px;
      font-size: 12.5px;
    }
  }
</style>
