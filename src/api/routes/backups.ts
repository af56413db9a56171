/** The routes `/backups`, which Docker does not have. */
import { UpdateBackupsRequest, type BackupOverview } from '../../../proto/gen/backup.ts'
import type {
  BackupOutcome,
  BackupSubject,
  ClusterRestoreRequest,
  VolumeRestoreRequest,
} from '../../api-types/backups.ts'
import { failedPrecondition, invalidArgument } from '../../base/errors.ts'
import { instantMs } from '../../base/units.ts'
import type { BackupCommands } from '../../backup/contract.ts'
import type { BackupCommand } from '../../peer/calls/backup.ts'
import type { ControlClient } from '../control-client.ts'
import { findSubject, toBackupStatus } from '../convert/backups.ts'
import { readBody } from '../fields/index.ts'
import type { ApiRoute, JsonStream, RouteContext } from '../route.ts'

type Command = BackupCommand['command']

export interface BackupRouteDeps {
  readonly control: ControlClient
  /** Loads the code at the first call. */
  commands(): Promise<BackupCommands>
  /** Returns the id of the manager that makes the backups. */
  coordinatorOf(overview: BackupOverview): string
  nowMs(): number
}

export function backupRoutes(deps: BackupRouteDeps): readonly ApiRoute[] {
  const post = (name: string, handle: (ctx: RouteContext) => Promise<void>): ApiRoute => ({
    method: 'POST',
    path: `/backups/${name}`,
    role: 'admin',
    long: true,
    handle,
  })
  const { control } = deps
  return [
    {
      method: 'GET',
      path: '/backups',
      role: 'admin',
      handle: async (ctx) => ctx.json(200, toBackupStatus(await control.getBackups({}, ctx.signal))),
    },
    post('enable', async (ctx) => {
      const body = await readBody(ctx, 'POST /backups/enable')
      ctx.json(200, await (await deps.commands()).enable(body, ctx.signal))
    }),
    post('disable', async (ctx) => {
      await control.updateBackups(UpdateBackupsRequest.fromPartial({ enabled: false }), ctx.signal)
      ctx.empty(200)
    }),
    post('key', async (ctx) => ctx.json(200, { RecoveryKey: (await withTarget(ctx, deps)).settings?.recoveryKey })),
    ...(['save', 'verify', 'remove'] as const).map((command) => post(command, (ctx) => run(ctx, deps, command))),
    post('restore', (ctx) => restore(ctx, deps)),
    post('restore-cluster', (ctx) => recover(ctx, deps)),
  ]
}

async function withTarget(ctx: RouteContext, { control }: BackupRouteDeps): Promise<BackupOverview> {
  const overview = await control.getBackups({}, ctx.signal)
  if (overview.settings?.target) return overview
  throw failedPrecondition('backups-off', 'the cluster has no backups: run "essaim backup enable --to URL"')
}

async function run(ctx: RouteContext, deps: BackupRouteDeps, command: Command): Promise<void> {
  const overview = await withTarget(ctx, deps)
  const { Items, Enabled, ReadOnly } = toBackupStatus(overview)
  if (command !== 'verify' && (ReadOnly || !Enabled)) {
    const enable = `essaim backup enable${ReadOnly ? ' --take-over' : ''}`
    throw failedPrecondition(
      'backups-off',
      `this cluster does not write to the backup target until you run "${enable}"`,
    )
  }
  const included = new Set(overview.items.flatMap(({ source, repository }) => (source ? repository?.id : [])))
  const applies = ({ Repository, Backups, State }: BackupSubject): boolean =>
    command === 'save' ? included.has(Repository) : Backups.length > 0 || State === 'damaged'
  const names = ctx.query.all('volume')
  if (command === 'remove' && names.length === 0) throw invalidArgument('bad-parameter', 'name at least one volume')
  const chosen = names.length === 0 ? Items.filter(applies) : names.map((name) => findSubject(Items, name, applies))
  const other = chosen.find((subject) => !applies(subject))
  if (other) {
    const reason = command === 'save' ? `is not backed up, because it is ${other.State}` : 'has no backup'
    throw failedPrecondition('no-backup', `volume ${other.Name} ${reason}`)
  }
  const repositories = chosen.map(({ Repository }) => Repository)
  const errors = await (await deps.commands()).run(deps.coordinatorOf(overview), { command, repositories }, ctx.signal)
  const outcomes = Items.flatMap(({ Repository, Name, Node }): BackupOutcome[] =>
    errors[Repository] === undefined ? [] : [{ Name, Node, Error: errors[Repository] }],
  )
  ctx.json(200, outcomes)
}

function parseTime(text: string | undefined, nowMs: number): number {
  if (text === undefined || text === '') return 0
  const ms = instantMs(text, nowMs)
  // Times are shown in whole seconds, so the limit includes the second that it names.
  if (ms !== undefined && ms > 0) return Math.floor(ms) + (/:\d\d(Z|[+-][\d:]+)?$/.test(text) ? 999 : 0)
  const forms = 'a time such as 2027-01-31T03:00:00Z, or a duration before now such as 36h'
  throw invalidArgument('bad-time', `invalid time "${text}": use ${forms}`, { facts: { field: 'At' } })
}

async function restore(ctx: RouteContext, deps: BackupRouteDeps): Promise<void> {
  const { Volumes = [], At, As = '', Node = '' }: VolumeRestoreRequest = await readBody(ctx, 'POST /backups/restore')
  if (Volumes.length === 0) throw invalidArgument('bad-restore', 'name at least one volume')
  const { Items } = toBackupStatus(await withTarget(ctx, deps))
  const repositories = Volumes.map((name) => findSubject(Items, name, ({ Backups }) => Backups.length > 0).Repository)
  const request = { repositories, atMs: parseTime(At, deps.nowMs()), asName: As, node: Node }
  ctx.json(200, await (await deps.commands()).restore(request, ctx.signal))
}

async function recover(ctx: RouteContext, deps: BackupRouteDeps): Promise<void> {
  const body: ClusterRestoreRequest = await readBody(ctx, 'POST /backups/restore-cluster')
  const messages = (await deps.commands()).recover({ ...body, atMs: parseTime(body.At, deps.nowMs()) }, ctx.signal)
  // The status is sent with the first message, so that an earlier error can still set it.
  let stream: JsonStream | undefined
  for await (const message of messages) await (stream ??= ctx.jsonStream()).write(message)
  ;(stream ?? ctx.jsonStream()).end()
}
