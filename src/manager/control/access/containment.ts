/** Shows and changes whether a stack is contained. A task keeps the containment with which it was made. */
import type { ContainmentRequest } from '../../../../proto/gen/control.ts'
import { ReleaseOrigin, ReleaseState, type Release } from '../../../../proto/gen/objects.ts'
import type { ReleaseReply } from '../../../../proto/gen/releases.ts'
import { findDeployer, findHostUse, findTaskContainment } from '../../../shared/access/index.ts'
import { isContained, maySee } from '../../../shared/access/index.ts'
import { nameOf } from '../../../shared/service-spec/lookups.ts'
import type { StackContainment } from '../../../shared/api-types/containment.ts'
import { conflict, notFound } from '../../../shared/base/errors.ts'
import { hasOutdatedTasks, markOutdatedServices, updateOutdatedServices } from '../../access/containment-change.ts'
import type { CallContext } from '../../rpc/contract.ts'
import { setContained } from '../../access/stack-settings.ts'
import type { ReadView } from '../../store/index.ts'
import { listOwned } from '../../facts/stack-index.ts'
import type { ControlParts } from '../parts.ts'

export function containmentHandlers({ store, wholeStore = store }: ControlParts) {
  return {
    async getStackContainment({ stack }: ContainmentRequest, call: CallContext): Promise<ReleaseReply> {
      return wholeStore.view((view) => {
        if (!isStackVisible(view, stack, call)) throw notFound('stack', `nothing found in stack: ${stack}`)
        return { json: JSON.stringify(describeStack(view, stack)) }
      })
    },

    async setStackContainment({ stack, contained }: ContainmentRequest): Promise<ReleaseReply> {
      const described = await store.update((view) => {
        requireChangeable(view, stack)
        setContained(view, stack, contained)
        markOutdatedServices(view, stack)
        return describeStack(view, stack)
      })
      await updateOutdatedServices(store, stack)
      return { json: JSON.stringify(described) }
    },
  }
}

export function isStackVisible(view: ReadView, stack: string, { caller }: CallContext): boolean {
  if (caller.kind !== 'user') return true
  const user = findDeployer(view, caller.userId)
  return user !== undefined && maySee(user, stack)
}

/**
 * Allows a command that replaces or stops a stack's tasks. A release would mistake its effects for its own.
 *
 * @throws conflict `release-in-progress`
 */
export function requireChangeable(view: ReadView, stack: string): void {
  const open = findRunningRelease(view, stack)
  if (open === undefined) return
  const advice = `wait for it, or run "essaim stack cancel ${stack}"`
  throw conflict('release-in-progress', `release ${open.number} of ${stack} is in progress; ${advice}`)
}

/** Ignores a release that only records the changes of Docker's client. */
export function findRunningRelease(view: ReadView, stack: string): Release | undefined {
  return view
    .byName('release', stack)
    .filter(({ origin }) => origin !== ReleaseOrigin.SERVICES)
    .find(({ state }) => state === ReleaseState.RUNNING || state === ReleaseState.REVERTING)
}

function describeStack(view: ReadView, stack: string): StackContainment {
  const services = listOwned(view, 'service', stack).map((service) => {
    const containment = findTaskContainment(view, service.spec)
    const HostUse = findHostUse(view, service.spec?.task)
    return {
      Name: nameOf(service),
      ...(HostUse !== undefined && { HostUse }),
      ReachesMetadata: containment?.blocksMetadata !== true,
      ReachesNodePorts: containment?.blocksNodePorts !== true,
      Outdated: hasOutdatedTasks(view, service),
    }
  })
  return { Contained: isContained(view, stack), Services: services.sort((a, b) => (a.Name < b.Name ? -1 : 1)) }
}
