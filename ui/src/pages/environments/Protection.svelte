<!-- Shows what an environment demands of releases and its freeze windows, with the commands that change them. -->
<script lang="ts">
  import { flag } from "../../actions/action.svelte";
  import type { Environment, Protection } from "../../api/types";
  import Command from "../../components/Command.svelte";
  import Facts from "../../components/Facts.svelte";
  import Notice from "../../components/Notice.svelte";
  import Status from "../../components/Status.svelte";
  import { duration, fullTime, shellLine } from "../../text/format";

  let { environment }: { environment: Environment } = $props();

  const { name, protection, freeze_windows: windows = [], shares_with = [], warnings = [] } = $derived(environment);
  const present: Partial<Protection> = $derived(protection ?? {});
  const {
    branches = [],
    from,
    healthy_for_ms = 0,
    approvals = 0,
    approvers = [],
    operators = [],
    uploaders = [],
    private_networks = false,
  } = $derived(present);

  /** `swell env protect` replaces all demands, so the command repeats the present ones. */
  const demands = $derived([
    ...branches.flatMap((branch) => flag("--branch", branch)),
    ...flag("--from", from),
    ...(healthy_for_ms > 0 ? ["--healthy-for", exactly(healthy_for_ms)] : []),
    ...(approvals > 0 || approvers.length > 0 ? ["--approvals", String(approvals)] : []),
    ...approvers.flatMap((person) => flag("--approver", person)),
    ...operators.flatMap((person) => flag("--operator", person)),
    ...uploaders.flatMap((person) => flag("--uploader", person)),
    ...(private_networks ? ["--private-networks"] : []),
  ]);

  function exactly(ms: number) {
    return ms % 3_600_000 === 0
      ? `${ms / 3_600_000}h`
      : ms % 60_000 === 0
        ? `${ms / 60_000}m`
        : ms % 1000 === 0
          ? `${ms / 1000}s`
          : `${ms}ms`;
  }
</script>

<div class="protection">
  {#each warnings as text, place (place)}<Notice {text} />{/each}
  {#if protection || windows.length > 0}
    <Facts>
      {#if protection}
        <dt>Branches</dt>
        <dd>{branches.join(", ") || "Any"}</dd>
        <dt>Promotion</dt>
        <dd>
          {from ? `Healthy in ${from}${healthy_for_ms > 0 ? ` for ${duration(healthy_for_ms)}` : ""} first` : "Not required"}
        </dd>
        <dt>Approvals</dt>
        <dd>{approvals || "Not required"}</dd>
        {#if approvals > 0 || approvers.length > 0}
          <dt>Approvers</dt>
          <dd>{approvers.join(", ") || "Any developer or admin"}</dd>
        {/if}
        <dt>Uploaders</dt>
        <dd>{uploaders.join(", ") || "Nobody"}</dd>
        <dt>Private networks</dt>
        <dd>{private_networks ? "Required" : "Not required"}</dd>
        <dt>Shares targets</dt>
        <dd>{shares_with.length > 0 ? `With ${shares_with.join(", ")}` : "No"}</dd>
        <dt>Operators</dt>
        <dd>{["Admins", ...operators].join(", ")}</dd>
      {/if}
      {#each windows as window (window.name)}
        <dt>Freeze window</dt>
        <dd>
          <p>
            <strong>{window.name}</strong> from <code>{window.from}</code> until <code>{window.until}</code> in {window.time_zone}
          </p>
          {#if window.active}<Status state="frozen" label="Frozen until {fullTime(window.ends_at)}" />
          {:else}<p class="muted small">Begins {fullTime(window.begins_at)}</p>{/if}
        </dd>
      {/each}
    </Facts>
  {/if}
  <details>
    <summary class="muted small">
      {protection ? "Change the protection or the freeze windows" : "Not protected. Add a protection or a freeze window"}
    </summary>
    <div class="stack tight">
      <p class="muted small">
        An admin sets all demands with one command, which replaces the earlier ones. Weaker demands need <code>--why</code>.
      </p>
      <Command
        line={shellLine(["swell", "env", "protect", name, ...(protection ? demands : ["--branch", "main", "--approvals", "1"])])}
      />
      <p class="muted small">No deploy starts during a freeze window. This example covers each weekend.</p>
      <Command
        line={shellLine(["swell", "env", "window", "add", name, "weekend", "--from", "0 18 * * FRI", "--until", "0 6 * * MON"])}
      />
    </div>
  </details>
</div>

<style>
  .protection {
    border-bottom: 1px solid var(--line);
  }
  .protection > :global(dl) {
    padding-bottom: 0;
  }
  details {
    padding: 10px 16px;
  }
  summary {
    cursor: pointer;
  }
  details > div {
    margin-top: 8px;
  }
</style>
