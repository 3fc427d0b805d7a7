<!-- A link to a service. The overflow name stays plain text, because it has no page. -->
<script lang="ts">
  import { isOverflow } from '../lib/mesh';
  import { describePattern } from '../lib/namespace';

  let { name, href }: { name: string; href: string } = $props();
</script>

{#if isOverflow(name)}<span title="All services beyond the limit on traffic rows">{name}</span>{:else}<a {href}>{describePattern(name)}</a>{/if}
