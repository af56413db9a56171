/** Runs those checks of the API and the leader that need no cluster, as for the first release on a new one. */
import type { PortConfig, ServiceSpec } from '../../../proto/gen/objects.ts'
import type { DesiredStack } from '../../../proto/gen/releases.ts'
import { toNetworkSpec, withDefaults } from '../../api/convert/networks.ts'
import { checkDesiredStack, desiredStackFromJson } from '../../api/convert/releases.ts'
import type { NetworkCreateRequest } from '../../shared/api-types/networks.ts'
import type { ReleaseRequest } from '../../shared/api-types/releases.ts'
import { checkAutomation } from '../../shared/automation/index.ts'
import { readBackupPolicy } from '../../shared/backups/index.ts'
import { EssaimError, invalidArgument } from '../../shared/base/errors.ts'
import { checkProject } from '../../shared/compose/check.ts'
import type { ComposeFile } from '../../shared/compose/load.ts'
import { locate } from '../../shared/compose/places.ts'
import { describeRule, mayReadLabels, parseOwnRoutes } from '../../shared/http-routes/mistakes.ts'
import { checkCounts } from '../../shared/releases/counts.ts'
import { nameOf } from '../../shared/service-spec/lookups.ts'
import { networkPluginOf } from '../../shared/service-spec/plugin-names.ts'
import { canShare, toPortKey } from '../../shared/service-spec/ports.ts'
import {
  checkLabelValues,
  validateNetworkSpec,
  validateConfigSpec,
  validateSecretSpec,
  checkSpecLimits,
  validateServiceSpec,
} from '../../shared/validation/index.ts'
import { NEWEST_API_VERSION } from '../client.ts'

type Kind = 'service' | 'network' | 'secret' | 'config'

interface Problem {
  readonly kind: Kind
  /** The object's name in the cluster. */
  readonly name: string
  readonly text: string
}

/** @throws invalid-argument `compose-file`, with a line for each problem; the errors of `desiredStackFromJson` */
export function checkRelease(file: ComposeFile, stack: string): void {
  const request = checkProject(file, stack)
  const desired = desiredStackFromJson(stack, request, NEWEST_API_VERSION)
  checkDesiredStack(desired)
  const networks = request.Networks.filter(({ External }) => !External)
  checkCounts({ ...desired, networks }, { isFromClient: true })
  const lines = listProblems(desired, networks).map(({ kind, name, text }) => {
    const key = name.startsWith(`${stack}_`) ? name.slice(stack.length + 1) : name
    return `${locate(file, `${kind}s.${key}`)}: ${kind} ${name}: ${text}`
  })
  if (lines.length > 0) throw invalidArgument('compose-file', lines.join('\n'))
}

function listProblems(desired: DesiredStack, networks: ReleaseRequest['Networks']): readonly Problem[] {
  const specs = desired.services.flatMap(({ spec }) => spec ?? [])
  return [
    ...specs.flatMap((spec) => attempt('service', nameOf({ spec }), () => checkService(spec))),
    ...listPortConflicts(specs),
    ...listRouteMistakes(specs),
    ...networks.flatMap(({ Name, Request }) => attempt('network', Name, () => checkNetwork({ ...Request, Name }))),
    ...desired.secrets.flatMap((spec) => attempt('secret', nameOf({ spec }), () => validateSecretSpec(spec))),
    ...desired.configs.flatMap((spec) => attempt('config', nameOf({ spec }), () => validateConfigSpec(spec))),
  ]
}

function attempt(kind: Kind, name: string, check: () => void): readonly Problem[] {
  try {
    check()
    return []
  } catch (error) {
    if (!(error instanceof EssaimError)) throw error
    return [{ kind, name, text: error.hint ? `${error.message}; ${error.hint}` : error.message }]
  }
}

function checkService(spec: ServiceSpec): void {
  validateServiceSpec(withFileIds(spec))
  checkSpecLimits(spec)
  checkLabelValues({ spec })
  checkAutomation(spec, undefined)
  readBackupPolicy(spec, { hasImageVolumes: false })
}

/** Only the leader knows the ids of secrets and configs. Their names stand in for them. */
function withFileIds(spec: ServiceSpec): ServiceSpec {
  const { task } = spec
  if (task?.runtime?.$case !== 'container') return spec
  const container = task.runtime.value
  const withIds = (files: typeof container.secrets) => files.map((file) => ({ ...file, objectId: file.objectName }))
  const value = { ...container, secrets: withIds(container.secrets), configs: withIds(container.configs) }
  return { ...spec, task: { ...task, runtime: { $case: 'container', value } } }
}

function checkNetwork(sent: NetworkCreateRequest): void {
  const Driver = sent.Driver || 'overlay'
  // The rules for a plugin's network depend on its scope, which only the plugin can tell.
  if (networkPluginOf(Driver) !== undefined) return
  validateNetworkSpec(toNetworkSpec({ ...withDefaults({ ...sent, Driver }, new Map()), globalPlugin: false }))
}

function listPortConflicts(specs: readonly ServiceSpec[]): readonly Problem[] {
  const holders = new Map<string, { readonly name: string; readonly mode: PortConfig['mode'] }>()
  return specs.flatMap((spec) => {
    const name = nameOf({ spec })
    const ports = (spec.endpoint?.ports ?? []).filter(({ publishedPort }) => publishedPort !== 0)
    const conflicts = ports.flatMap((port): readonly Problem[] => {
      const holder = holders.getOrInsert(toPortKey(port), { name, mode: port.mode })
      if (holder.name === name || canShare(holder.mode, port.mode)) return []
      const text = `${holder.name} also publishes the port ${port.publishedPort}; publish another port`
      return [{ kind: 'service', name, text }]
    })
    // A range would give a line for each of its ports.
    return conflicts.slice(0, 1)
  })
}

function listRouteMistakes(specs: readonly ServiceSpec[]): readonly Problem[] {
  if (specs.some((spec) => mayReadLabels({ spec }))) return []
  return specs.flatMap((spec) => {
    const { unreadable, exceededLimit } = parseOwnRoutes({ spec })
    const texts = [...(exceededLimit === undefined ? [] : [exceededLimit]), ...unreadable.map(describeRule)]
    return texts.map((text): Problem => ({ kind: 'service', name: nameOf({ spec }), text }))
  })
}
