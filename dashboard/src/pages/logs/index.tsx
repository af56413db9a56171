/** The Logs page: searches and follows the logs of all services, of a stack, or of one service. */
import { setParams, useParam } from '../../app/router.ts'
import { useLive } from '../../data/live.ts'
import { Page } from '../../ui/index.ts'
import { LogViewer } from './viewer.tsx'

export function LogsPage() {
  const [service] = useParam('service')
  const [stack] = useParam('stack')
  // This asks all nodes, so it is not repeated often.
  const known = useLive('GET /logs/services', { everyMs: 300_000 }).data?.Services ?? []
  const stacks = new Set([stack, ...known.map(({ Stack }) => Stack)].filter(Boolean))
  const services = new Set([service, ...known.map(({ Name }) => Name)].filter(Boolean))
  const isRemoved = (name: string): boolean =>
    known.length > 0 && known.every(({ Name, Removed }) => Name !== name || Removed)
  const choose = (value: string): void => {
    const [, kind = 'service', name] = /^(\w+):(.*)$/.exec(value) ?? []
    setParams({ service: '', stack: '', task: '', [kind]: name })
  }
  return (
    <Page title="Logs" summary="What the tasks on all nodes have written, also those that were removed.">
      <LogViewer services={service ? [service] : []} stack={service ? '' : stack}>
        <select
          aria-label="Stack or service"
          value={service ? `service:${service}` : stack && `stack:${stack}`}
          onChange={({ currentTarget }) => choose(currentTarget.value)}
        >
          <option value="">All services</option>
          <optgroup label="Stacks">
            {[...stacks].map((name) => (
              <option value={`stack:${name}`}>{name}</option>
            ))}
          </optgroup>
          <optgroup label="Services">
            {[...services].map((name) => (
              <option value={`service:${name}`}>{isRemoved(name) ? `${name} (removed)` : name}</option>
            ))}
          </optgroup>
        </select>
      </LogViewer>
    </Page>
  )
}
