/**
 * `essaim compose logs`. As in Compose, it shows the logs of the present containers, so a script that waits for a line
 * does not find that of an earlier release. `essaim stack logs` shows everything.
 */
import type { LogLineJson, LogQuery } from '../../shared/api-types/logs.ts'
import { hasClass, invalidArgument, messageOf, notFound } from '../../shared/base/errors.ts'
import { drained } from '../../shared/base/streams.ts'
import type { Cli, CommandSpec, OptionValues } from '../command.ts'
import { toLines } from '../output/releases.ts'
import { createPaint, NO_PAINT } from '../output/style.ts'
import { toOutputText } from '../output/terminal-text.ts'
import { Flags } from '../parse/given-flags.ts'
import { printMessages } from '../service/log-search.ts'
import { splitLines } from '../service/logs.ts'
import { demultiplex } from '../streams.ts'
import { parseInstant } from '../values.ts'
import { listServiceKeys } from './files.ts'
import { findServices, openProject, toServiceName, type OpenedProject } from './project.ts'
import { INDEX, listReplicas, selectIndex, toContainerName, type ComposeReplica } from './replicas.ts'

const COLOURS = ['cyan', 'yellow', 'green', 'magenta', 'blue'] as const
const LINE_FEED = 0x0a

export const logs: CommandSpec = {
  name: 'logs',
  arguments: '[service...]',
  help: 'Show the output of the containers',
  options: [
    { flags: '-f, --follow', help: 'Follow log output, also through restarts and releases' },
    INDEX,
    { flags: '--no-color', help: 'Do not colour the names' },
    { flags: '--no-log-prefix', help: 'Do not print the name before each line' },
    { flags: '--since <string>', help: 'Show logs since a timestamp or a relative time (e.g. "42m")' },
    { flags: '-n, --tail <string>', help: 'Number of lines to show from the end of each log', default: 'all' },
    { flags: '-t, --timestamps', help: 'Show timestamps' },
    { flags: '--until <string>', help: 'Show logs before a timestamp or a relative time' },
  ],
  async run(cli, names, options) {
    if (options['index'] !== undefined && names.length !== 1)
      throw invalidArgument('flag', '--index requires one service to be selected')
    return printLogs(cli, await openProject(cli, options, 'use'), names, options)
  },
}

/**
 * Returns 1 if some lines could not be read.
 *
 * @param names as the Compose file has them. Without any, it prints all services
 * @param options flags of `logs`
 * @throws not-found `service-not-found`, `no-such-replica`; unavailable `search-failed`; the reason of `cli.signal`
 */
export async function printLogs(
  cli: Cli,
  project: OpenedProject,
  names: readonly string[],
  options: OptionValues,
): Promise<number> {
  const replicas = selectIndex(await listReplicas(cli, findServices(project, names)), options)
  if (options['index'] !== undefined && replicas.length === 0)
    throw notFound('no-such-replica', `service "${names.join()}" has no container #${String(options['index'])}`)
  const subject =
    names.length > 0 ? { service: names.map((name) => toServiceName(project, name)) } : { stack: [project.stack] }
  const window = parseWindow(options, cli.now())
  const follow = options['follow'] === true && window.until === undefined
  const printer = new LogPrinter(cli, project.stack, replicas, options)
  const search = (query: LogQuery) =>
    cli.client().lines('GET /logs', { query: { ...subject, ...query }, signal: cli.signal })

  const started = replicas.filter(({ state }) => state !== 'created')
  // A stack that was removed has no containers, but the nodes have archived their logs.
  if (started.length === 0) {
    const keys = names.length > 0 ? names : listServiceKeys(project.source)
    const needsOwnTails = window.tail !== undefined && keys.length > 1
    if (follow || !needsOwnTails) return printMessages(cli, search({ ...window, follow }), printer.formatFoundLine)
    const services = new Set(keys.map((key) => toServiceName(project, key)))
    return printer.printArchives(services, window)
  }
  const printStored = (): Promise<number> => printer.printContainers(started, window)
  if (!follow) return printStored()
  // The subscription begins before the containers are read, so that no line falls between the two.
  return printMessages(cli, search({ tail: 0, follow }), printer.formatFoundLine, printStored)
}

type LogWindow = Pick<LogQuery, 'since' | 'until' | 'tail'>

function parseWindow(options: OptionValues, nowMs: number): LogWindow {
  const since = parseInstant(options['since'] as string | undefined, nowMs)
  const until = parseInstant(options['until'] as string | undefined, nowMs, since)
  return { since, until, tail: options['tail'] === 'all' ? undefined : new Flags(options).integer('tail') }
}

/** Prints lines in Compose's format. Both streams of a container go to standard output. */
class LogPrinter {
  readonly #cli: Cli
  readonly #stack: string
  readonly #replicas: readonly ComposeReplica[]
  readonly #options: OptionValues
  /** The names before the lines. Their positions choose their colours. */
  readonly #names: string[]
  /** By task id: the time of the newest line that was read from its container. */
  readonly #printedUntil = new Map<string, string>()

  constructor(cli: Cli, stack: string, replicas: readonly ComposeReplica[], options: OptionValues) {
    this.#cli = cli
    this.#stack = stack
    this.#replicas = replicas
    this.#options = options
    this.#names = replicas.map((replica) => this.#toName(replica))
  }

  /** Prints one container after another. Returns 1 if a log could not be read. */
  async printContainers(replicas: readonly ComposeReplica[], window: LogWindow): Promise<number> {
    let status = 0
    for (const replica of replicas) {
      try {
        await this.#printContainer(replica, window)
      } catch (error) {
        this.#cli.signal.throwIfAborted()
        this.#cli.stderr.write(toLines([`Cannot read the log of ${toContainerName(replica)}: ${messageOf(error)}`]))
        // A service may have turned its log off.
        if (!hasClass(error, 'not-implemented')) status = 1
      }
    }
    return status
  }

  /**
   * Searches each service separately, so that `--tail` hides none of them. Returns 1 if a node's lines are missing.
   * @throws not-found `service-not-found` if none of them has a log; the errors of `printMessages`
   */
  async printArchives(services: ReadonlySet<string>, window: LogWindow): Promise<number> {
    let status = 0
    let unknownCount = 0
    for (const service of services) {
      const query = { ...window, service: [service] }
      const messages = this.#cli.client().lines('GET /logs', { query, signal: this.#cli.signal })
      try {
        status = Math.max(status, await printMessages(this.#cli, messages, this.formatFoundLine))
      } catch (error) {
        if (!hasClass(error, 'not-found')) throw error
        // The release may have failed before it created this service.
        unknownCount += 1
        if (unknownCount === services.size) throw error
      }
    }
    return status
  }

  /** Returns '' for a line that is already printed, or that `--index` excludes. */
  readonly formatFoundLine = ({ Service, TaskID, Slot, NodeID, Node, Time, Text }: LogLineJson): string => {
    if (Time <= (this.#printedUntil.get(TaskID) ?? '')) return ''
    const replica = this.#replicas.find(
      ({ service, task, index }) => service.Spec.Name === Service && (Slot ? index === Slot : task.NodeID === NodeID),
    )
    if (replica === undefined && this.#options['index'] !== undefined) return ''
    const name = replica ? this.#toName(replica) : `${Service.replace(`${this.#stack}_`, '')}-${Slot || Node}`
    return `${this.#formatName(name)}${this.#formatTime(Time)}${Text}\n`
  }

  async #printContainer(replica: ComposeReplica, window: LogWindow): Promise<void> {
    const { task } = replica
    const response = await this.#cli.client().raw('GET', `/containers/${task.ID}/logs`, {
      query: { ...window, stdout: true, stderr: true, timestamps: true },
      signal: this.#cli.signal,
    })
    const name = this.#formatName(this.#toName(replica))
    // A very long line arrives in parts, and only the first has a timestamp.
    const unfinishedStreams = new Set<number>()
    let isInLine = false
    const frames = task.Spec.ContainerSpec?.TTY ? splitLines(response) : demultiplex(response)
    for await (const { stream, data } of frames) {
      if (unfinishedStreams.delete(stream)) await this.#write(data)
      else {
        const timeEnd = data.indexOf(' ')
        const time = data.toString('latin1', 0, timeEnd)
        const prefix = `${isInLine ? '\n' : ''}${name}${this.#formatTime(time)}`
        await this.#write(Buffer.concat([Buffer.from(prefix), data.subarray(timeEnd + 1)]))
        this.#printedUntil.set(task.ID, time)
      }
      isInLine = data.at(-1) !== LINE_FEED
      if (isInLine) unfinishedStreams.add(stream)
    }
    if (isInLine) await this.#write(Buffer.of(LINE_FEED))
  }

  async #write(data: Buffer): Promise<void> {
    const { stdout } = this.#cli
    if (!stdout.write(stdout.isTTY ? toOutputText(stdout, data.toString()) : data)) await drained(stdout)
  }

  #toName(replica: ComposeReplica): string {
    const name = toContainerName(replica)
    return name === replica.service.ComposeKeys?.ContainerName ? name : name.replace(`${this.#stack}-`, '')
  }

  #formatName(name: string): string {
    const { logPrefix, color, ansi } = this.#options
    if (logPrefix === false) return ''
    if (!this.#names.includes(name)) this.#names.push(name)
    const width = Math.max(...this.#names.map(({ length }) => length))
    const paint = color === false || ansi === 'never' ? NO_PAINT : createPaint(this.#cli.stdout, this.#cli.env)
    const colour = COLOURS[this.#names.indexOf(name) % COLOURS.length] ?? 'cyan'
    return paint(colour, `${name.padEnd(width)}  | `)
  }

  #formatTime(time: string): string {
    return this.#options['timestamps'] === true ? `${time} ` : ''
  }
}
