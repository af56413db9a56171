/**
 * Manages the forwarders of containers that log to the journal or a server. A forwarder begins when its container
 * starts, or when the daemon restarts.
 */
import { join } from 'node:path'
import { endsWithin } from '../../shared/base/clock.ts'
import { EssaimError, messageOf } from '../../shared/base/errors.ts'
import {
  chosenAttributes,
  fillTag,
  formatTimestampNs,
  LogForwarder,
  openLogTarget,
  planLog,
  type LogOrigin,
  type LogPlan,
  type LogTarget,
} from '../../runtime/log/index.ts'
import type { Container } from '../container.ts'
import { logPath, type EngineContext } from '../context.ts'

/** How long the removal of a container waits for its last lines to be sent. dockerd waits equally long. */
const LAST_LINES_TIMEOUT_MS = 10_000
/** Stores the position up to which the log was sent. The file is in the container's directory. */
const POSITION_FILE = 'log-sent'
/** Docker's default tag of each line. */
const DEFAULT_TAG = '{{.ID}}'

export class LogForwarding {
  readonly #context: EngineContext
  readonly #forwarders = new Map<string, LogForwarder>()

  constructor(context: EngineContext) {
    this.#context = context
  }

  /**
   * Opens the log destination before a run. Returns undefined if the run does not depend on one.
   * @throws internal `log-target-away` if it cannot be opened: the output would be lost
   */
  async prepare(container: Container): Promise<LogTarget | undefined> {
    const { target } = planPlan(container)
    if (!target || (target.kind === 'fluentd' && target.connectsLater)) return undefined
    try {
      return await openLogTarget(target, originOf(container), this.#context.options.clock)
    } catch (cause) {
      throw new EssaimError({
        class: 'internal',
        code: 'log-target-away',
        message: `failed to create task for container: failed to initialize logging driver: ${messageOf(cause)}`,
        cause,
      })
    }
  }

  /**
   * Starts forwarding at the beginning of a run, or after a start of this process. Also sends the remaining lines of
   * exited containers.
   */
  begin(container: Container, opened: LogTarget | undefined): void {
    const plan = planPlan(container)
    const { target } = plan
    if (!target) return
    const { options, records } = this.#context
    const before = this.#forwarders.get(container.id)
    const open = (): Promise<LogTarget> => openLogTarget(target, originOf(container), options.clock)
    const forwarder = new LogForwarder(
      {
        logPath: logPath(this.#context, container.id),
        placePath: join(records.directory(container.id), POSITION_FILE),
        maxFiles: plan.maxFiles,
        target: opened,
        open,
        // Wait until the lines of the last run are sent. Two forwarders would send the same lines.
        after: before?.done ?? Promise.resolve(),
        clock: options.clock,
        logger: options.logger,
      },
      (ended) => container.onEnd(ended),
    )
    this.#forwarders.set(container.id, forwarder)
    void forwarder.done.then(() => {
      if (this.#forwarders.get(container.id) === forwarder) this.#forwarders.delete(container.id)
    })
  }

  /** Whether a rotated log file has not been sent completely. */
  behind(containerId: string): boolean {
    return this.#forwarders.get(containerId)?.behind ?? false
  }

  /** Waits until an exited container's log is sent. Call this before the log is deleted. */
  async finish(containerId: string): Promise<void> {
    const forwarder = this.#forwarders.get(containerId)
    if (!forwarder) return
    const { clock, logger } = this.#context.options
    if (!(await endsWithin(clock, LAST_LINES_TIMEOUT_MS, forwarder.done)))
      logger.warn({ container: containerId }, 'container was removed before its last log lines were forwarded')
    await forwarder.stop()
  }

  /** Stops all forwarders. The next start continues from their positions. */
  async stop(): Promise<void> {
    await Promise.all([...this.#forwarders.values()].map((forwarder) => forwarder.stop()))
  }
}

function planPlan({ facts }: Container): LogPlan {
  const { Type, Config } = facts.hostConfig.LogConfig
  return planLog(Type, Config ?? {})
}

/** Returns the values for the placeholders of a log tag. */
export function tagValues(container: Container): Readonly<Record<string, string>> {
  const { facts, id } = container
  const imageId = facts.imageId.replace(/^sha256:/, '')
  return {
    ID: id.slice(0, 12),
    FullID: id,
    Name: facts.name,
    ImageID: imageId.slice(0, 12),
    ImageFullID: facts.imageId,
    ImageName: facts.config.Image,
    DaemonName: 'docker',
    Command: [facts.path, ...facts.args].join(' '),
    Hostname: facts.config.Hostname,
  }
}

function originOf(container: Container): LogOrigin {
  const { facts, id } = container
  const options = facts.hostConfig.LogConfig.Config ?? {}
  const words = tagValues(container)
  return {
    tag: fillTag(options['tag'] || DEFAULT_TAG, words),
    containerId: id,
    containerName: facts.name,
    imageName: facts.config.Image,
    imageId: facts.imageId,
    command: [facts.path, ...facts.args].join(' '),
    created: formatTimestampNs(BigInt(facts.createdNs)),
    attributes: chosenAttributes(options, { labels: facts.config.Labels, env: facts.config.Env, words }),
  }
}
