/** The dialog of Ctrl+K. It follows the combobox pattern of WAI-ARIA. */
import { useEffect, useState } from 'preact/hooks'
import type { UserRole } from '../../../src/shared/api-types/users.ts'
import { useNodes, useServices, useTasks, useVolumes } from '../data/cluster.ts'
import { useLive } from '../data/live.ts'
import { hasRoleIn, useMay, useUser } from '../data/user.ts'
import { Icon, useModal } from '../ui/index.ts'
import { navigate } from './router.ts'
import { listEntries, search, type Entry } from './search.ts'

type Named = readonly {
  readonly Name?: string
  /** Only the networks of the cluster are listed, and not those of one node. */
  readonly Scope?: string
  readonly Spec?: { readonly Name?: string }
  readonly RepoTags?: readonly string[] | null
}[]

function useNames(
  route: `GET /${'networks' | 'images/json' | 'secrets' | 'configs' | 'alerts' | 'users'}`,
  role: UserRole,
): readonly string[] {
  const objects: Named = useLive(useMay(role) ? route : undefined).data ?? []
  return objects
    .filter(({ Scope }) => Scope !== 'local')
    .flatMap(({ Name, Spec, RepoTags }) => Name ?? Spec?.Name ?? RepoTags ?? [])
}

function useResults(query: string): readonly Entry[] {
  const user = useUser()
  const entries = listEntries({
    services: useServices().data ?? [],
    tasks: useTasks().data ?? [],
    nodes: useNodes().data ?? [],
    volumes: useVolumes().data ?? [],
    listed: {
      Network: useNames('GET /networks', 'viewer'),
      Image: useNames('GET /images/json', 'deployer'),
      Secret: useNames('GET /secrets', 'deployer'),
      Config: useNames('GET /configs', 'deployer'),
      'Alert target': useNames('GET /alerts', 'admin'),
      User: useNames('GET /users', 'admin'),
    },
  })
  return search(
    entries.filter(({ role = 'viewer', stack }) => hasRoleIn(user, role, stack)),
    query,
  )
}

export function Palette({ onClose }: { readonly onClose: () => void }) {
  const [{ query, index }, setState] = useState({ query: '', index: 0 })
  const results = useResults(query)
  useEffect(() => {
    document.getElementById(`result-${index}`)?.scrollIntoView({ block: 'nearest' })
  }, [index])
  const open = (entry: Entry | undefined): void => {
    onClose()
    if (entry) navigate(entry.url)
  }
  const onKeyDown = (event: KeyboardEvent): void => {
    const step = { ArrowDown: 1, ArrowUp: results.length - 1 }[event.key]
    if (step !== undefined) setState({ query, index: (index + step) % results.length })
    else if (event.key === 'Enter') open(results[index])
    else return
    event.preventDefault()
  }
  const onClick = ({ target, currentTarget }: Event): void => {
    if (target === currentTarget) onClose()
  }
  return (
    <dialog ref={useModal()} class="dialog palette" aria-label="Search" onCancel={onClose} onClick={onClick}>
      <input
        role="combobox"
        aria-label="Search"
        aria-expanded
        aria-controls="results"
        aria-activedescendant={`result-${index}`}
        placeholder="Find any object or action…"
        value={query}
        onInput={({ currentTarget }) => setState({ query: currentTarget.value, index: 0 })}
        onKeyDown={onKeyDown}
      />
      <ul id="results" role="listbox" aria-label="Results">
        {results.map((entry, each) => (
          <li id={`result-${each}`} role="option" aria-selected={each === index} onClick={() => open(entry)}>
            <Icon name={entry.icon} />
            <span>{entry.title}</span>
            <span class="muted small">{entry.kind}</span>
          </li>
        ))}
      </ul>
    </dialog>
  )
}
