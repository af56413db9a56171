/**
 * Gives keys the meaning that they have for Docker Compose, by rewriting them to keys that Swarm has. A service that
 * runs without that meaning gets it only when the user agrees.
 */
import { splitWords } from '../syntax/words.ts'
import { splitCommand } from './commands.ts'
import type { Conversion } from './conversion.ts'
import { parseEnvFile } from './env-file.ts'
import { readText } from './files.ts'
import { listed, parsePairs } from './merge.ts'
import type { RunningService } from './running.ts'
import { isRecord } from './schema.ts'
import { parseLabels, parseList, parseText, tree, type Tree } from './values.ts'

export interface Rewrite {
  /** The key of the service that asks for it. */
  readonly key: string
  /** The effect on a running service, as a phrase that follows "it would". */
  readonly change: string
  /** The keys of the service to replace. */
  readonly keys: Tree
  /** Why it cannot be made. That does not matter for a service that stays as it runs. */
  readonly refusal?: string
  /** Returns whether a service runs as it would without the rewrite. */
  readonly isNewTo: (running: RunningService) => boolean
  /** Returns what the service would lose without the rewrite. It cannot stay as it is then, so the user must answer. */
  readonly findLoss?: (running: RunningService) => string | undefined
}

/** Returns undefined if the service does not use the feature. */
export type Meaning = (service: Tree, name: string, conversion: Conversion) => Rewrite | undefined

export function applyMeanings(meanings: readonly Meaning[], conversion: Conversion, name: string, written: Tree): Tree {
  const running = conversion.running.get(name)
  return meanings.reduce((service, meaning) => {
    const rewrite = meaning(service, name, conversion)
    if (rewrite === undefined) return service
    const isKept = running && rewrite.isNewTo(running) && !conversion.mayChange(name, rewrite.key, rewrite.change)
    if (!isKept && rewrite.refusal !== undefined) conversion.refuse(`services.${name}.${rewrite.key}`, rewrite.refusal)
    const loss = isKept && rewrite.findLoss?.(running)
    if (loss)
      conversion.refuse(
        `services.${name}.${rewrite.key}`,
        `${loss}; run "essaim stack deploy" to use these instead, or remove them`,
      )
    return isKept ? service : { ...service, ...rewrite.keys }
  }, written)
}

export const isSame = (left: unknown, right: unknown): boolean => JSON.stringify(left) === JSON.stringify(right)
export const withDeploy = (service: Tree, keys: Tree): Tree => ({ deploy: { ...tree(service['deploy']), ...keys } })

/** A service that ends, and for whose end another one waits, is a job. A migration is the usual case. */
const job: Meaning = (service, name, { services }) => {
  const { mode, restart_policy: policy } = tree(service['deploy'])
  const restart = parseText(isRecord(policy) ? (policy['condition'] ?? 'any') : service['restart']) ?? 'no'
  const isAwaited = [...services.values()].some(
    (other) => tree(tree(other['depends_on'])[name])['condition'] === 'service_completed_successfully',
  )
  if (!isAwaited || mode !== undefined || !/^(no|none|on-failure.*)$/.test(restart)) return undefined
  const once = restart === 'no' && { restart_policy: { condition: 'none' } }
  return {
    key: 'restart',
    change: 'become a job that runs once in a release',
    keys: {
      ...withDeploy(service, { mode: 'replicated-job', ...once }),
      ...(once && { restart: undefined }),
      // The image's check is for its server. Unlike Compose, a cluster would stop the job as unhealthy.
      healthcheck: service['healthcheck'] ?? { disable: true },
    },
    isNewTo: ({ isJob }) => !isJob,
  }
}

/**
 * A service with a schedule can only be a job. If it already runs as a server, it is refused later, because its mode
 * would change.
 */
const scheduledJob: Meaning = (service) => {
  const { mode, labels } = tree(service['deploy'])
  if (mode !== undefined || !('essaim.schedule' in parseLabels(labels))) return undefined
  return {
    key: 'deploy',
    change: 'become a job that runs on its schedule',
    keys: {
      ...withDeploy(service, { mode: 'replicated-job' }),
      healthcheck: service['healthcheck'] ?? { disable: true },
    },
    isNewTo: () => false,
  }
}

const words =
  (key: string, field: string): Meaning =>
  (service, name, { warn }) => {
    const text = service[key]
    if (typeof text !== 'string' || !splitCommand(text).isCut) return undefined
    warn(`services.${name}.${key}`, 'no shell runs it, so ; & | < and > do not work; write sh -c "…"')
    return {
      key,
      change: 'lose the words from the first ; & | < or >',
      keys: { [key]: splitCommand(text).words },
      isNewTo: ({ container }) => isSame(container[field], splitWords(text, key)),
    }
  }

/**
 * A service has no empty entrypoint. But an entrypoint replaces the image's entrypoint, so the command can take its
 * place.
 */
const emptyEntrypoint: Meaning = ({ entrypoint, command }) => {
  if (entrypoint !== '' && !isSame(entrypoint, [])) return undefined
  return {
    key: 'entrypoint',
    change: "run without its image's entrypoint",
    keys: { entrypoint: command, command: undefined },
    ...(listed(command).length === 0 && { refusal: 'is empty, so add the command to run under command' }),
    isNewTo: ({ container }) => listed(container['Command']).length === 0,
  }
}

const labelFiles: Meaning = (service, name, { file }) => {
  const fromFiles = (parseList(service['label_file']) ?? []).flatMap((path) =>
    Object.entries(parseEnvFile(readText(file.directory, path, `services.${name}.label_file`), path, file.environment)),
  )
  if (fromFiles.length === 0) return undefined
  const own = parseLabels(service['labels'])
  const added = fromFiles.filter(([key]) => !(key in own))
  return {
    key: 'label_file',
    change: 'get the labels of these files',
    keys: { labels: { ...Object.fromEntries(added), ...own } },
    isNewTo: ({ container }) => added.length > 0 && !added.some(([key]) => key in tree(container['Labels'])),
  }
}

/** Nodes report their architecture by the kernel's name. */
const MACHINES: Readonly<Record<string, string>> = { amd64: 'x86_64', arm64: 'aarch64' }

/** Nodes emulate no other architecture, so a platform selects nodes. */
const platform: Meaning = (service) => {
  const architecture = parseText(service['platform'])?.split('/')[1]
  if (architecture === undefined) return undefined
  const placement = tree(tree(service['deploy'])['placement'])
  const constraint = `node.platform.arch == ${MACHINES[architecture] ?? architecture}`
  const constraints = [...listed(placement['constraints']), constraint]
  return {
    key: 'platform',
    change: `run only on nodes with the architecture ${architecture}`,
    keys: withDeploy(service, { placement: { ...placement, constraints } }),
    isNewTo: (running) => !running.constraints.some((each) => each.startsWith('node.platform.arch')),
  }
}

/** Returns whether earlier versions read a value like this: they rounded large numbers, and left `1_000` as it is. */
function isEarlierReading(value: string, running: string): boolean {
  if (value !== running && /^-?Infinity$/.test(running)) return Number(value) === Number(running)
  if (value === running || !/^-?\d+$/.test(value)) return false
  const isRounded = !Number.isSafeInteger(Number(value)) && running === String(Number(value))
  return isRounded || (/_|^0b/.test(running) && Number(running.replaceAll('_', '')) === Number(value))
}

/** Keeps the numbers with which a service runs. One may be a password that a database has stored. */
export function withRunningNumbers({ running, mayChange }: Conversion, name: string, service: Tree): Tree {
  const written = parsePairs(service['environment'])
  const current = parsePairs(running.get(name)?.container['Env'])
  const kept = Object.entries(current).filter(([key, value]) => isEarlierReading(written[key] ?? '', value ?? ''))
  const change = `get other digits in ${kept.map(([key]) => key).join(', ')}`
  return kept.length === 0 || mayChange(name, 'environment', change)
    ? service
    : { ...service, environment: { ...written, ...Object.fromEntries(kept) } }
}

/** In this order: a command is split before it becomes the entrypoint. */
export const SERVICE_MEANINGS: readonly Meaning[] = [
  job,
  scheduledJob,
  words('command', 'Args'),
  words('entrypoint', 'Command'),
  emptyEntrypoint,
  labelFiles,
  platform,
]
