<!-- The root of the dashboard. -->
<script lang="ts"></script>

<h1>Groundswell</h1>

<style>
  h1 {
    font-family: system-ui, sans-serif;
  }
</style>
