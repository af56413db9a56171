/**
 * Gives Compose's meaning to the services of Docker's client that a release has left unchanged. A database may not
 * change for years, and needs its identity and its stops most.
 */
import type { Service } from '../../../../../proto/gen/objects.ts'
import { listRoutedPorts, listTargetPorts } from '../../../../shared/http-routes/index.ts'
import { containerOf } from '../../../facts/service-state.ts'
import { amend } from '../model/writes.ts'
import type { Run } from '../run.ts'

/** Converts one service, without a restart. Returns false if none is left. Call it when the release has succeeded. */
export function convertUnchangedService(run: Run): boolean {
  const deployed = run.content.services.filter(({ isLeftover }) => !isLeftover)
  const services = deployed.flatMap(({ name, spec }) => (spec && run.serviceOf(name)) ?? [])
  const service = services.find(mayConvert)
  if (service === undefined) return false
  amend(run.view, service.id, () => ({ behavesAsInCompose: true }))
  return true
}

function mayConvert({ behavesAsInCompose, jobStatus, spec }: Service): boolean {
  if (behavesAsInCompose === true || jobStatus !== undefined || spec === undefined) return false
  const [checkKind = 'NONE'] = containerOf(spec)?.healthCheck?.test ?? []
  // Without a health check, later tasks would wait for a port that no release has seen open.
  const hasPorts = listRoutedPorts(spec).length > 0 || listTargetPorts(spec).length > 0
  return checkKind !== 'NONE' || !hasPorts
}
