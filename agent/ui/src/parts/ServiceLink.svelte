<!-- A link to a service. The overflow name and a backend outside the mesh stay plain text, because they have no page. -->
<script lang="ts">
  import { isOverflow } from '../lib/mesh';
  import { describePattern } from '../lib/namespace';

  let { name, href, isOutsideMesh = false }: { name: string; href: string; isOutsideMesh?: boolean } = $props();
</script>

{#if isOverflow(name)}<span title="All services beyond the limit on traffic rows">{name}</span>{:else if isOutsideMesh}{name}{:else}<a {href}>{describePattern(name)}</a>{/if}
