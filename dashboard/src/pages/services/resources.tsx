/** The dialog that changes the limits and reservations of a service. */
import { useState } from 'preact/hooks'
import type { Service, ServiceSpec } from '../../../../src/shared/api-types/swarm.ts'
import { ActionDialog, Field, serviceNameOf } from '../../ui/index.ts'
import { CONTAINER_FILES, update } from './update.ts'

const MEMORY = { key: 'MemoryBytes', unit: 2 ** 20, suffix: 'M' } as const
const CPU = { key: 'NanoCPUs', unit: 1e9, suffix: '' } as const

const AMOUNTS = [
  { ...MEMORY, group: 'Limits', flag: '--limit-memory', label: 'Memory limit (MiB)' },
  { ...CPU, group: 'Limits', flag: '--limit-cpu', label: 'CPU limit (cores)' },
  { ...MEMORY, group: 'Reservations', flag: '--reserve-memory', label: 'Reserved memory (MiB)' },
  { ...CPU, group: 'Reservations', flag: '--reserve-cpu', label: 'Reserved CPU (cores)' },
] as const
type Amount = (typeof AMOUNTS)[number]

function setAmount(spec: ServiceSpec, { group, key, unit }: Amount, value: number): ServiceSpec {
  const before = spec.TaskTemplate?.Resources
  const Resources = { ...before, [group]: { ...before?.[group], [key]: Math.round(value * unit) } }
  return { ...spec, TaskTemplate: { ...spec.TaskTemplate, Resources } }
}

export function ResourcesDialog({ service }: { readonly service: Service }) {
  const name = serviceNameOf(service)
  const [typed, setTyped] = useState<Readonly<Record<string, string>>>({})
  const read = ({ group, key, unit }: Amount): number =>
    (service.Spec.TaskTemplate?.Resources?.[group]?.[key] ?? 0) / unit
  const toValue = (amount: Amount): number => Number(typed[amount.flag] ?? read(amount))
  const changed = AMOUNTS.filter((amount) => toValue(amount) !== read(amount))
  const flags = changed.flatMap((amount) => [amount.flag, `${toValue(amount)}${amount.suffix}`])
  return (
    <ActionDialog
      title={`Change the limits of ${name}`}
      command={['essaim', 'service', 'update', ...flags, name]}
      confirm="Update"
      disabled={changed.length === 0}
      run={() => update(service, (spec) => changed.reduce((next, each) => setAmount(next, each, toValue(each)), spec))}
    >
      <p>
        A task that needs more memory than its limit is killed. A task starts only on a node that has its reservation
        free.
      </p>
      <div class="service-amounts">
        {AMOUNTS.map((amount) => (
          <Field label={amount.label}>
            <input
              type="number"
              min={0}
              step="any"
              placeholder="None"
              value={typed[amount.flag] ?? (read(amount) || '')}
              onInput={({ currentTarget }) => setTyped({ ...typed, [amount.flag]: currentTarget.value })}
            />
          </Field>
        ))}
      </div>
      <p class="muted small">The amounts are for each task. {CONTAINER_FILES}</p>
    </ActionDialog>
  )
}
