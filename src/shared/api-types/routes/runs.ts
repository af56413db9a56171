/** One-off commands in the services of a stack, and connections to the ports of tasks. */
import * as z from 'zod/mini'
import { between, FLAG, INTEGER, TEXT, TEXTS, TIME, type Infer, type RouteTable } from './declaration.ts'
import { ReleaseRequest } from './releases.ts'

/** A field that is missing or empty keeps the value of the service. */
export const StackRunRequest = z.strictObject({
  /** With or without the stack's prefix. */
  Service: TEXT,
  Cmd: z.optional(TEXTS),
  /** `[""]` turns the image's entrypoint off. */
  Entrypoint: z.optional(TEXTS),
  /** Further variables, as `NAME=value`. */
  Env: z.optional(TEXTS),
  User: z.optional(TEXT),
  WorkingDir: z.optional(TEXT),
  Tty: z.optional(FLAG),
  /** Runs without a network, on a copy of the newest restore point or backup up to this time. */
  At: z.optional(TEXT),
  /** Works as `At`, with this entry of the volume's history. */
  Point: z.optional(TEXT),
  /** Takes the service's settings from this complete release, whose request had `Run`. */
  Release: z.optional(INTEGER),
  /** Takes the service's settings from this request with `Run`. Its plan must not have `NeedsRelease`. */
  Project: z.optional(ReleaseRequest),
  /** Does not wait for the services that this one needs. */
  NoDeps: z.optional(FLAG),
  /** The command has a log instead of a client's streams. */
  Detach: z.optional(FLAG),
  /** With `Detach`: does not keep the command after its end. */
  AutoRemove: z.optional(FLAG),
})
export type StackRunRequest = Infer<typeof StackRunRequest>

export const CreatedRun = z.object({
  ID: TEXT,
  /** With `At` or `Point`: the time of the data. */
  DataTime: z.optional(TIME),
  /**
   * The container runs the service's database on that data, instead of `Cmd`. At `running`, start the command with an
   * exec.
   */
  RunsServer: z.optional(FLAG),
})
export type CreatedRun = Infer<typeof CreatedRun>

export const RunProgress = z.object({
  /** At `ready`, call `POST /containers/{id}/attach` with the run's id, and then start it. */
  State: z.enum(['waiting', 'ready', 'starting', 'running', 'ended']),
  /** What it waits for, or why it has ended without an exit code. With one, what containment has refused it. */
  Message: TEXT,
  /** Only if the command has ended by itself. */
  ExitCode: z.optional(INTEGER),
})
export type RunProgress = Infer<typeof RunProgress>

export const RUN_ROUTES = {
  /**
   * Prepares a container with the settings of a service. It is removed after a minute, unless a client waits for it or
   * starts it.
   */
  'POST /stacks/{name}/runs': { role: 'deployer', body: StackRunRequest, status: 201, reply: CreatedRun },
  /**
   * Reports each change of a run, and its state every ten seconds. Closing the connection removes a run that has
   * not started, or that uses earlier data. Any other run continues, and is listed for a day after its end.
   */
  'POST /runs/{id}/wait': { role: 'deployer', long: true, lines: RunProgress },
  /** Starts the command of a run. */
  'POST /runs/{id}/start': { role: 'deployer', status: 204 },
  /** Stops a run, which then counts as failed. `t` replaces the grace period, in seconds. */
  'POST /runs/{id}/stop': { role: 'deployer', query: z.object({ t: z.optional(between(0, 86_400)) }), status: 204 },
  /** Removes a run that has ended or was stopped, with its container. */
  'DELETE /runs/{id}': { role: 'deployer', status: 204 },
  /** Turns this connection into one to a TCP port of a container. Send `Connection: Upgrade` and `Upgrade: tcp`. */
  'POST /containers/{id}/forward': {
    role: 'deployer',
    long: true,
    query: z.object({ port: between(1, 65_535) }),
    status: 101,
  },
} satisfies RouteTable
