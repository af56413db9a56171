/** Reads and rotates the logs of containers, and attaches clients to their streams. */
import { Duplex } from 'node:stream'
import { conflict, EssaimError, invalidArgument, messageOf, unlessMalformed } from '../../shared/base/errors.ts'
import { STACK_LABEL } from '../../shared/base/stack-labels.ts'
import type { Subscription, StreamHub } from '../../runtime/container/index.ts'
import { listLogFiles, logAttributes, maybeRotate, planLog, readLog, type LogPlan } from '../../runtime/log/index.ts'
import type { Container } from '../container.ts'
import { bundleDirectory, logPath, type EngineContext } from '../context.ts'
import type { AttachedStreams, AttachOptions, LogEntry, LogOptions, LogStream, TaskLog } from '../contract.ts'
import type { ContainerConfig, HostConfig } from '../../shared/api-types/containers.ts'
import { noteLostClient } from './hang-up.ts'
import { tagValues, type LogForwarding } from './log-forwarding.ts'

/** @throws invalid-argument `no-stream`; not-implemented `no-log` */
export function openLog(
  context: EngineContext,
  container: Container,
  options: LogOptions,
  signal: AbortSignal,
): LogStream {
  const { config, hostConfig } = container.facts
  const { Type, Config } = hostConfig.LogConfig
  if (!options.stdout && !options.stderr)
    throw invalidArgument('no-stream', 'Bad parameters: you must choose at least one stream')
  const plan = planLog(Type, Config ?? {})
  if (!plan.readable)
    throw new EssaimError({
      class: 'not-implemented',
      code: 'no-log',
      message: 'configured logging driver does not support reading',
    })
  return {
    tty: config.Tty,
    attributes: createAttributes(container),
    batches: readLog(logPath(context, container.id), plan.maxFiles, options, (ended) => container.onEnd(ended), signal),
  }
}

function createAttributes(container: Container): LogStream['attributes'] {
  const { config, hostConfig } = container.facts
  const subject = { labels: config.Labels, env: config.Env, words: tagValues(container) }
  return logAttributes(hostConfig.LogConfig.Config ?? {}, subject)
}

/** Returns undefined if the container is no task, or if its log cannot be read. */
export function toTaskLog(context: EngineContext, container: Container): TaskLog | undefined {
  const { task, config, hostConfig } = container.facts
  if (task === undefined) return undefined
  const plan = findPlan(hostConfig.LogConfig)
  if (!plan?.readable) return undefined
  const serviceName = config.Labels['com.docker.swarm.service.name'] ?? ''
  const labelled = config.Labels[STACK_LABEL] ?? ''
  return {
    taskId: task.taskId,
    slot: Number(/\.(\d+)\.[^.]+$/.exec(config.Labels['com.docker.swarm.task.name'] ?? '')?.[1] ?? 0),
    serviceId: task.serviceId,
    serviceName,
    // An earlier build has stored no stack. The label may come from the image, so the service's name must agree.
    stack: task.stack ?? (serviceName.startsWith(`${labelled}_`) ? labelled : ''),
    path: logPath(context, container.id),
    maxFiles: plan.maxFiles,
    isRunning: container.running,
    attributes: createAttributes(container),
  }
}

/** Returns undefined for options that only an earlier version accepted. Such a container must still be removable. */
function findPlan({ Type, Config }: HostConfig['LogConfig']): LogPlan | undefined {
  return unlessMalformed(() => planLog(Type, Config ?? {}))
}

/** Offers a file of a task's log to `keepLog`, before it is deleted. */
async function offerFile(context: EngineContext, container: Container, file: string): Promise<void> {
  const log = toTaskLog(context, container)
  if (log) await context.options.keepLog?.(log, file)
}

/** Offers all files of a task's log, before its container is removed. */
export async function offerLog(context: EngineContext, container: Container): Promise<void> {
  if (container.facts.task === undefined) return
  for (const file of await listLogFiles(logPath(context, container.id))) await offerFile(context, container, file)
}

/** Rotates the logs of all running containers. `run` does nothing while an earlier call is active. */
export class LogRotation {
  readonly #context: EngineContext
  readonly #forwarding: LogForwarding
  #busy = false

  constructor(context: EngineContext, forwarding: LogForwarding) {
    this.#context = context
    this.#forwarding = forwarding
  }

  async run(): Promise<void> {
    if (this.#busy) return
    this.#busy = true
    try {
      for (const container of this.#context.containerIndex.all()) await this.#rotate(container)
    } finally {
      this.#busy = false
    }
  }

  async #rotate(container: Container): Promise<void> {
    if (!container.running) return
    const { Type, Config } = container.facts.hostConfig.LogConfig
    try {
      const plan = planLog(Type, Config ?? {})
      // Do not compress a file that is not completely forwarded, because an interrupted forwarder can only continue in
      // the uncompressed file.
      const compress = plan.compress && !this.#forwarding.behind(container.id)
      if (plan.kept)
        await maybeRotate(
          logPath(this.#context, container.id),
          bundleDirectory(this.#context, container.id),
          { ...plan, compress },
          (file) => offerFile(this.#context, container, file),
        )
    } catch (error) {
      this.#context.options.logger.warn(
        { container: container.id, reason: messageOf(error) },
        "cannot rotate a container's log",
      )
    }
  }
}

/**
 * @throws conflict `container-paused`, `container-restarting`, `container-not-running`; invalid-argument
 *   `no-stream`; not-implemented if its logs are requested and cannot be read
 */
export async function attach(
  context: EngineContext,
  container: Container,
  options: AttachOptions,
  signal: AbortSignal,
): Promise<AttachedStreams> {
  if (container.progress.paused)
    throw conflict('container-paused', `container ${container.id} is paused, unpause the container before attach`)
  if (container.progress.status === 'restarting')
    throw conflict(
      'container-restarting',
      `container ${container.id} is restarting, wait until the container is running`,
    )
  const { config } = container.facts
  const streamNames = [...(options.stdout ? ['stdout' as const] : []), ...(options.stderr ? ['stderr' as const] : [])]
  const live =
    options.stream &&
    (container.running || container.progress.status === 'created' || container.progress.status === 'exited')
  const subscription = live ? container.hub.subscribe(streamNames) : undefined
  if (live && !container.running) container.hub.expectRun()
  if (live && container.running && !container.hub.connected) connectLate(context, container, subscription)
  const hasInput = live && options.stdin && config.OpenStdin
  const { hub } = container
  const closes = inputEndsWithClient(config)
  const close = (): void => {
    subscription?.close()
    if (hasInput && closes) hub.closeStdin()
    if (hasInput) noteLostClient(container)
  }
  signal.addEventListener('abort', close, { once: true })
  context.events.container(container, 'attach')
  const history = options.logs
    ? openLog(context, container, { stdout: options.stdout, stderr: options.stderr, follow: false }, signal).batches
    : undefined
  return {
    tty: config.Tty,
    // A killed client only ends its input. Its connection stays half open until the container writes something.
    stdin: hasInput ? createInput(hub, closes).once('finish', () => noteLostClient(container)) : undefined,
    output: joined(history, subscription?.output),
    close,
  }
}

/**
 * Connects to a running container's streams. conmon may already have ended with the container, although the end is not
 * recorded yet.
 */
function connectLate(context: EngineContext, container: Container, subscription: Subscription | undefined): void {
  try {
    container.hub.connect(bundleDirectory(context, container.id))
  } catch (cause) {
    subscription?.close()
    throw conflict('container-not-running', `container ${container.id} is not running`, { cause })
  }
}

type Chunk = { readonly stream: 'stdout' | 'stderr'; readonly data: Buffer }

async function* joined(
  history: AsyncIterable<readonly LogEntry[]> | undefined,
  live: AsyncIterable<Chunk> | undefined,
): AsyncGenerator<Chunk> {
  if (history) {
    for await (const batch of history) for (const { stream, line } of batch.map(toCopy)) yield { stream, data: line }
  }
  if (live) yield* live
}

/** Copies a line, because the log reader reuses its buffer. */
function toCopy({ stream, timestampNs, line }: LogEntry): LogEntry {
  return { stream, timestampNs, line: Buffer.from(line) }
}

/**
 * Returns whether standard input ends when the first client disconnects. It does not with a terminal, because the user
 * may attach again.
 */
export function inputEndsWithClient({
  OpenStdin,
  StdinOnce,
  Tty,
}: Pick<ContainerConfig, 'OpenStdin' | 'StdinOnce' | 'Tty'>): boolean {
  return OpenStdin && StdinOnce && !Tty
}

/** @param closes whether the end of this stream closes the container's standard input */
export function createInput(hub: StreamHub, closes: boolean): Duplex {
  return new Duplex({
    read() {
      this.push(null)
    },
    write(chunk: Buffer, _encoding, done) {
      hub.write(chunk).then(() => done(), done)
    },
    final(done) {
      if (closes) hub.closeStdin()
      done()
    },
  })
}
