/** `swarm upgrade` and `node reboot`. The cluster does the work, and these commands only start and follow it. */
import { createReadStream } from 'node:fs'
import { setTimeout as delay } from 'node:timers/promises'
import {
  DEBIAN_ARCHITECTURES,
  isOpen,
  type MaintenanceStatus,
  type PackageFile,
} from '../../shared/api-types/maintenance.ts'
import { canceled, conflict, EssaimError, invalidArgument, withSubject } from '../../shared/base/errors.ts'
import type { Cli, ExitStatus, OptionValues } from '../command.ts'
import { confirmed } from '../confirm.ts'
import { toTerminalLine } from '../output/terminal-text.ts'
import { parseDuration } from '../values.ts'
import { Flags } from '../parse/given-flags.ts'
import { buildPackage, runsFromCheckout } from './checkout.ts'
import { isGiven, readSource } from './packages.ts'

const POLL_MS = 1_000
const POLL_TIMEOUT_MS = 30_000
/** Managers restart, so it is normal that none responds for a moment. */
const SILENCE_NOTICE_MS = 20_000

const inspect = (cli: Cli): Promise<MaintenanceStatus> =>
  cli
    .client()
    .call('GET /swarm/maintenance', { signal: AbortSignal.any([cli.signal, AbortSignal.timeout(POLL_TIMEOUT_MS)]) })

const timeoutOf = ({ timeout }: OptionValues): number | undefined =>
  typeof timeout === 'string' ? parseDuration('timeout', timeout) : undefined

/**
 * @throws invalid-argument `flag` for conflicting flags
 * @throws conflict `maintenance-open`, `maintenance-replaced` if other maintenance is running
 */
export async function upgrade(cli: Cli, options: OptionValues): Promise<ExitStatus> {
  const client = cli.client()
  const [action, another] = (['finish', 'undo'] as const).filter((name) => options[name] === true)
  const hasNews = ['package', 'repository', 'version', 'trial'].some(
    (name) => options[name] !== undefined && options[name] !== false,
  )
  if (action !== undefined && (another !== undefined || hasNews))
    throw invalidArgument('flag', `--${action} takes no other flag but --detach`)
  if (action !== undefined) {
    const status = await client.call(`POST /swarm/maintenance/${action}`)
    return follow(cli, options, status, action === 'undo' ? 'stopped' : 'done')
  }
  const current = await inspect(cli).catch((error: unknown) => {
    if (!(error instanceof EssaimError && error.class === 'not-found')) throw error
  })
  if (current && isOpen(current.State)) {
    if (hasNews || current.Kind !== 'upgrade')
      throw conflict('maintenance-open', `wait until this has ended. ${current.Message}`)
    return follow(cli, options, current, 'done')
  }
  const Timeout = timeoutOf(options)
  const Version = new Flags(options).text('version')
  const known = (await client.call('GET /swarm')).Spec.Repository
  const source = await readSource(cli, options, known)
  const hasSource = isGiven(source) || known !== undefined || Version !== undefined
  const files = !hasSource && runsFromCheckout() ? await buildForNodes(cli) : source.files
  const Files: PackageFile[] = []
  for (const file of files) Files.push(await upload(cli, file, Files))
  const body = {
    Files,
    Repository: source.repository,
    Version,
    Trial: options['trial'] === true,
    Timeout,
  }
  const started = await client.call('POST /swarm/upgrade', { body })
  return follow(cli, options, started, options['trial'] === true ? 'trial' : 'done')
}

/**
 * Builds a package for each architecture in the cluster, and returns the files.
 * @throws conflict `checkout-outdated`
 */
async function buildForNodes(cli: Cli): Promise<readonly string[]> {
  const nodes = await cli.client().call('GET /nodes')
  const running = await cli.client().call('GET /version')
  const files: string[] = []
  for (const [reported, architecture] of Object.entries(DEBIAN_ARCHITECTURES)) {
    if (!nodes.some(({ Description }) => Description.Platform?.Architecture === reported)) continue
    const { file, builtAt } = await buildPackage(cli, architecture)
    // Many commits share a version number, so the nodes would not notice this downgrade.
    if (Date.parse(builtAt) < Date.parse(running.BuildTime))
      throw conflict(
        'checkout-outdated',
        `the cluster runs commit ${running.GitCommit}, which is newer than this checkout: ` +
          `run "git pull", or give --package ${file} to install the older commit`,
      )
    files.push(file)
  }
  return files
}

async function upload(cli: Cli, file: string, others: readonly PackageFile[]): Promise<PackageFile> {
  cli.stdout.write(`Sending ${file}\n`)
  const request = {
    stream: createReadStream(file),
    contentType: 'application/vnd.debian.binary-package',
    signal: cli.signal,
  }
  const sent = await cli
    .client()
    .call('POST /swarm/packages', request)
    .catch((error: unknown) => {
      throw withSubject(file, error)
    })
  if (others.some(({ Architecture }) => Architecture === sent.Architecture))
    throw invalidArgument('flag', `two packages are for ${sent.Architecture}: give one for each architecture`)
  return sent
}

/**
 * @throws canceled `not-confirmed` if the user declines
 * @throws conflict `maintenance-replaced` if other maintenance has begun
 */
export async function reboot(cli: Cli, Nodes: readonly string[], options: OptionValues): Promise<ExitStatus> {
  const client = cli.client()
  if (options['cancel'] === true)
    return follow(cli, options, await client.call('POST /swarm/maintenance/cancel'), 'stopped')
  const Timeout = timeoutOf(options)
  const asked = { Nodes, All: options['all'] === true, IfNeeded: options['ifNeeded'] === true }
  const plan = await client.call('POST /swarm/reboot', { body: { ...asked, Timeout, DryRun: true } })
  if (plan.Nodes.length === 0) cli.stdout.write('No node needs a reboot.\n')
  for (const { Hostname, Interruptions } of plan.Nodes) {
    const effects = Interruptions.map(
      ({ Service, Effect }) => `  ${toTerminalLine(Service ? `service ${Service} ${Effect}` : Effect)}\n`,
    )
    cli.stdout.write(
      `${toTerminalLine(Hostname)}:${effects.length === 0 ? ' no service is interrupted' : ''}\n${effects.join('')}`,
    )
  }
  if (plan.Nodes.length === 0 || options['dryRun'] === true) return 0
  const mustAsk = options['force'] !== true && plan.Nodes.some(({ Interruptions }) => Interruptions.length > 0)
  if (mustAsk && !(await confirmed(cli, 'Reboot in spite of this?')))
    throw canceled('not-confirmed', 'No node was rebooted. --force accepts the interruptions without a question.')
  // Only the nodes that the user has seen.
  const { ID } = await client.call('POST /swarm/reboot', {
    body: { Nodes: plan.Nodes.map((node) => node.ID), Timeout },
  })
  return follow(cli, options, { ID, State: 'running', Message: 'The reboot begins.', Error: '' }, 'done')
}

/** Prints each step. Returns 0 only if it ends in the expected state. */
async function follow(
  cli: Cli,
  { detach }: OptionValues,
  first: Pick<MaintenanceStatus, 'ID' | 'State' | 'Message' | 'Error'>,
  expected: MaintenanceStatus['State'],
): Promise<ExitStatus> {
  let status = first
  let shown = ''
  let lastResponseMs = cli.now()
  const show = (text: string): void => {
    if (text !== shown) cli.stdout.write(`${toTerminalLine((shown = text))}\n`)
  }
  const isOver = (): boolean => !isOpen(status.State) || status.State === 'trial'
  show(status.Message)
  if (!isOver()) cli.stdout.write('It continues without this command; "essaim status" shows it.\n')
  if (detach === true) return 0
  while (!isOver()) {
    await delay(POLL_MS, undefined, { signal: cli.signal })
    const next = await inspect(cli).catch((error: unknown) => {
      if (error instanceof EssaimError && ['permission-denied', 'unauthenticated'].includes(error.class)) throw error
    })
    if (next && next.ID !== first.ID)
      throw conflict('maintenance-replaced', 'it has ended, and another one has begun: see "essaim status"')
    if (next) {
      status = next
      lastResponseMs = cli.now()
    }
    show(cli.now() > lastResponseMs + SILENCE_NOTICE_MS ? 'Waiting for a manager to respond.' : status.Message)
  }
  // An undoing also ends if a node has lost its old package. That adds to the error.
  if (status.Error !== '' && status.Error !== first.Error) return 1
  return status.State === expected || (expected === 'trial' && status.State === 'done') ? 0 : 1
}
