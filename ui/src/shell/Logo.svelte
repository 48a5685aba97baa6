<!-- The wave and the product's name. -->
<script lang="ts">
  const icon = document.querySelector<HTMLLinkElement>("link[rel=icon]")?.href;
</script>

<span class="row"><img src={icon} alt="" width="24" height="24" /> Groundswell</span>

<style>
  span {
    gap: 9px;
    font-size: 15px;
    font-weight: 640;
    letter-spacing: -0.025em;
  }
</style>
