<!-- Lists the versions of a secret, and the releases that run with each. -->
<script lang="ts">
  import { api } from "../../api/client";
  import { query } from "../../api/query.svelte";
  import Dialog from "../../components/Dialog.svelte";
  import Few from "../../components/Few.svelte";
  import Loaded from "../../components/Loaded.svelte";
  import Time from "../../components/Time.svelte";
  import { to } from "../../shell/router.svelte";
  import { who } from "../../text/format";

  let { name, pipeline, close }: { name: string; pipeline?: string; close: () => void } = $props();

  const secret = query(() => api.GET("/v1/secrets/{name}", { params: { path: { name }, query: { pipeline } } }));
</script>

<Dialog title="Versions of {name}" {close}>
  <Loaded query={secret}>
    {#snippet children({ entries, usages })}
      {const versions = $derived(
        entries.flatMap(({ environment, versions }) => versions.map((version) => ({ ...version, environment }))),
      )}
      <Few items={versions} most={10} noun="version">
        {#snippet children(shown)}
          <ul class="rows">
            {#each shown as version (version.number)}
              <li class="stack tight">
                <p class="row wrap">
                  <strong>v{version.number}</strong>
                  {#if version.environment}<span class="tag">for {version.environment}</span>{/if}
                  {#if version.vault}<span class="tag">in Vault at {version.vault}</span>{/if}
                  {#if version.revoked_at}<span class="tag">revoked</span>{/if}
                  <span class="grow end muted small">by {who(version.by)}, <Time at={version.created_at} /></span>
                </p>
                {#each usages?.filter((usage) => usage.version === version.number).slice(0, 20) ?? [] as usage (usage)}
                  <p class="muted small">
                    <a class="link" href={to.deployment(usage.pipeline, usage.environment)}>{usage.release}</a>
                    runs with it in {usage.environment}{usage.outdated ? ", although there is a newer version" : ""}.
                  </p>
                {/each}
              </li>
            {/each}
          </ul>
        {/snippet}
      </Few>
    {/snippet}
  </Loaded>
</Dialog>
