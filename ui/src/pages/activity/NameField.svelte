<!-- A field for the name of a pipeline or a person, which is kept in a parameter of the address. -->
<script lang="ts">
  import { router } from "../../shell/router.svelte";

  let { label, parameter }: { label: string; parameter: string } = $props();
</script>

<label class="field">
  {label}
  <input
    type="search"
    placeholder="Any"
    value={router.param(parameter)}
    onchange={({ currentTarget }) => router.setParams({ [parameter]: currentTarget.value })}
    oninput={({ currentTarget }) => currentTarget.value || router.setParams({ [parameter]: "" })}
  />
</label>

<style>
  input {
    width: 150px;
  }
</style>
