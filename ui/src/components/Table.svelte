<!-- A table that scrolls sideways inside its card when the screen is too narrow. -->
<script lang="ts">
  import type { Snippet } from "svelte";

  /** A column named "Actions" is at the right edge, and its heading is only for screen readers. */
  let { label, columns, children }: { label: string; columns: string[]; children: Snippet } = $props();

  let width = $state(0);
  let tableWidth = $state(0);
</script>

<!-- svelte-ignore a11y_no_noninteractive_tabindex (The keyboard must be able to scroll the table.) -->
<div tabindex={tableWidth > width ? 0 : undefined} bind:clientWidth={width}>
  <table aria-label={label} bind:clientWidth={tableWidth}>
    <thead>
      <tr>
        {#each columns as column (column)}<th scope="col">
            <span class={{ unseen: column === "Actions" }}>{column}</span>
          </th>{/each}
      </tr>
    </thead>
    <tbody>{@render children()}</tbody>
  </table>
</div>

<style>
  div {
    position: relative;
    overflow-x: auto;
    outline-offset: -2px;
  }
</style>
