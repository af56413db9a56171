import type { SwarmVolume } from '../../../../src/shared/api-types/volumes.ts'
import { href } from '../../app/router.ts'
import { useMay } from '../../data/user.ts'
import { Name } from '../../ui/index.ts'

/** Shows the slots that use a volume, such as `db.1`, as links to their services. */
export function Users({ volume: { Users: slots, InUse } }: { readonly volume: SwarmVolume }) {
  const unnamed = useMay('admin') ? 'a container' : 'a container, or a service that you may not see'
  if (slots.length === 0) return <span class="muted">{InUse ? unnamed : 'nothing'}</span>
  const services = new Set(slots.map((slot) => slot.replace(/\.[^.]*$/, '')))
  return (
    <>{[...services].map((name, index) => [index > 0 && ', ', <Name name={name} url={href('services', name)} />])}</>
  )
}
