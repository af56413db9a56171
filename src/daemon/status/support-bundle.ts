/**
 * Collects the text of `essaim system support-bundle`. It has no specs, configs or output of containers. An error in a
 * log may still quote a secret, so the known values and everything that looks like a password are hidden.
 */
import { createReadStream, fstatSync } from 'node:fs'
import { hostname } from 'node:os'
import { join } from 'node:path'
import { text as readText } from 'node:stream/consumers'
import type { ProblemList } from '../../../proto/gen/status.ts'
import { allowStaleReads, type ControlClient } from '../../api/control-client.ts'
import { examine, thisMachine } from '../../machines/preflight/index.ts'
import { readHistory, withoutOutput } from '../../monitoring/history/entries.ts'
import type { HistoryStore } from '../../monitoring/history/index.ts'
import { messageOf } from '../../shared/base/errors.ts'
import { runProgram } from '../../shared/base/program.ts'
import { statIfPresent } from '../../shared/base/read-state.ts'
import { toSafeLog } from '../../shared/base/safe-text.ts'
import { MAX_SECTION_LENGTH, type BundleSection } from '../../shared/peer/calls/status.ts'
import type { Peers } from '../../shared/peer/index.ts'
import { formatProblem } from '../../shared/problems/index.ts'
import { formatMebibytes } from '../../shared/base/units.ts'
import type { SwarmNode } from '../node/swarm.ts'
import type { MachineFacts } from '../wiring/machine.ts'

export interface BundleSources {
  readonly control: ControlClient
  readonly peers: Pick<Peers, 'askAll'>
  readonly swarm: SwarmNode
  readonly machine: MachineFacts
  readonly dataRoot: string
  readonly historyStore: Pick<HistoryStore, 'query'>
  problems(signal: AbortSignal): Promise<ProblemList>
}

/** A check may take a minute to load a kernel module. */
const NODES_TIMEOUT_MS = 90_000
const JOURNAL_TIMEOUT_MS = 20_000
const JOURNAL_LINES = 2_000
const HISTORY_ENTRIES = 200
const STDERR = 2

const NO_MANAGER =
  'No manager responds here. So only this node is included, and secrets are recognised only by their names.'

/** Returns the whole bundle. A part that cannot be read is replaced by the reason. */
export async function createBundle(sources: BundleSources, signal: AbortSignal): Promise<string> {
  const { control, swarm } = sources
  allowStaleReads(signal)
  // eslint-disable-next-line essaim/no-discarded-errors -- the bundle says that the manager is missing
  const known = swarm.status().manager ? await control.peekSecretValues({}, signal).catch(() => undefined) : undefined
  const [status, history, nodes] = await Promise.all([
    readSection('status', async () => formatStatus(await sources.problems(signal))),
    readSection('history', () => formatHistory(sources)),
    known ? askNodes(sources, signal) : describeOnlyThisNode(sources, NO_MANAGER),
  ])
  const format = ({ title, text }: BundleSection): string =>
    toSafeLog(`===== ${title} =====\n${text.trimEnd()}\n\n`, known?.values ?? [])
  return [status, history, ...nodes].map(format).join('')
}

/** Leaves out the details, which may quote labels or the output of a command. */
function formatStatus({ problems, maintenance, reminder }: ProblemList): string {
  const lines = problems.map((problem) => `${problem.id}: ${formatProblem({ ...problem, detail: '' })}`)
  return [maintenance, ...(lines.length > 0 ? lines : ['No problems.']), reminder].filter(Boolean).join('\n')
}

/** Returns the newest releases, crashes and moves, as a viewer sees them: without settings and output. */
async function formatHistory({ historyStore }: BundleSources): Promise<string> {
  const range = { sinceMs: 0, untilMs: undefined, level: 'info', tail: HISTORY_ENTRIES } as const
  const { Entries } = await readHistory(historyStore, { ...range, about: {}, isAdmin: false, visibleStacks: undefined })
  return Entries.map(withoutOutput)
    .map(({ LastTime, Level, Text, Count }) => `${LastTime} ${Level}: ${Text}${Count > 1 ? ` (${Count} times)` : ''}`)
    .join('\n')
}

async function askNodes(sources: BundleSources, signal: AbortSignal): Promise<readonly BundleSection[]> {
  try {
    const options = { signal, timeoutMs: NODES_TIMEOUT_MS, evenIfDown: true }
    const responses = await sources.peers.askAll('node.support', {}, options)
    return responses.flatMap(({ nodeId, hostname: name, reply, error }) =>
      withNode(`${name} (${nodeId})`, reply ?? [{ title: 'no response', text: messageOf(error) }]),
    )
  } catch (error) {
    return describeOnlyThisNode(sources, `The other nodes cannot be listed: ${messageOf(error)}`)
  }
}

async function describeOnlyThisNode(sources: BundleSources, reason: string): Promise<readonly BundleSection[]> {
  return [{ title: 'nodes', text: reason }, ...withNode(hostname(), await describeThisNode(sources))]
}

const withNode = (node: string, sections: readonly BundleSection[]): readonly BundleSection[] =>
  sections.map(({ title, text }) => ({ title: `${node}: ${title}`, text }))

/** Handles `node.support`. The manager that asks hides the secrets, because only it knows all of them. */
export function describeThisNode({ machine, swarm, dataRoot }: BundleSources): Promise<BundleSection[]> {
  const { version, build, hostInfo } = machine
  const { state, manager, error } = swarm.status()
  const facts = [
    `Essaim ${version.product}, commit ${build.commit} of ${build.builtAt}, Node.js ${process.versions.node}`,
    `${hostInfo.operatingSystem}, Linux ${hostInfo.kernelRelease}, cgroup v${hostInfo.cgroupVersion}`,
    `${hostInfo.architecture}, ${hostInfo.cpus} CPUs, ${formatMebibytes(hostInfo.memoryBytes)} of memory`,
    `swarm: ${state}${manager ? ', manager' : ''} ${error}`,
  ]
  return Promise.all([
    readSection('versions', async () => facts.join('\n')),
    readSection('checks', async () => {
      const findings = await examine({ ...thisMachine, dataRoot })
      return findings.map(({ verdict, name, detail }) => `${verdict.padEnd(8)} ${name}: ${detail}`).join('\n')
    }),
    readSection('log of essaimd', readOwnLog),
    readSection('log of the manager', () => readEnd(join(dataRoot, 'manager.log'))),
  ])
}

async function readSection(title: string, read: () => Promise<string>): Promise<BundleSection> {
  const text = await read().catch((error: unknown) => `Not available: ${messageOf(error)}`)
  // Only whole lines remain, because a part of a secret would not be recognised.
  return { title, text: text.length < MAX_SECTION_LENGTH ? text : dropFirstLine(text.slice(-MAX_SECTION_LENGTH)) }
}

const dropFirstLine = (text: string): string => text.replace(/^[^\n]*\n?/, '')

/** Includes the lines of earlier processes, which show why they have crashed. */
async function readOwnLog(): Promise<string> {
  if (fstatSync(STDERR).isFile()) return readEnd(`/proc/self/fd/${STDERR}`)
  const args = ['--unit=essaimd', `--lines=${JOURNAL_LINES}`, '--output=cat', '--no-pager']
  return (await runProgram('journalctl', args, { timeoutMs: JOURNAL_TIMEOUT_MS })).stdout
}

async function readEnd(file: string): Promise<string> {
  const size = statIfPresent(file)?.size
  if (size === undefined) return 'There is none.'
  const start = Math.max(0, size - MAX_SECTION_LENGTH)
  const text = await readText(createReadStream(file, { start, end: size }))
  return start === 0 ? text : dropFirstLine(text)
}
