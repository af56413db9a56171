/** The command `essaim compose cp`, which is how users edit the files in a service's volumes. */
import { posix } from 'node:path'
import type { ContainerInspect } from '../../shared/api-types/containers.ts'
import { failedPrecondition, hasClass, invalidArgument } from '../../shared/base/errors.ts'
import type { Cli, CommandSpec, OptionValues } from '../command.ts'
import { copyIn, copyOut, splitCopyArgument } from '../container/copy.ts'
import { withCopyTargets, type CopyTargets } from './copy-targets.ts'
import { openProject } from './project.ts'
import { INDEX } from './replicas.ts'

/** How often a copy is attempted if its container exits meanwhile. */
const MAX_ATTEMPTS = 4

interface Copy {
  readonly direction: 'in' | 'out'
  readonly service: string
  /** The path in the container. */
  readonly remote: string
  /** The path on this machine, or `-` for an archive on a standard stream. */
  readonly local: string
}

export const cp: CommandSpec = {
  name: 'cp',
  arguments: '<source> <target>',
  usage: 'SERVICE:SRC_PATH DEST_PATH|-\n\tessaim compose cp [OPTIONS] SRC_PATH|- SERVICE:DEST_PATH',
  help: 'Copy files between a service and this machine',
  options: [
    { flags: '--all', hidden: true, help: 'Has no effect: files are copied to all replicas, and to no one-off task' },
    { flags: '-a, --archive', help: 'Set owners as "docker cp --archive" does, also of replaced files' },
    { flags: '-L, --follow-link', help: 'Follow a symbolic link in SRC_PATH' },
    { ...INDEX, help: 'Number of the replica (default: copy from the first, and to all)' },
  ],
  async run(cli, [source = '', target = ''], options) {
    const copy = parseCopy(source, target)
    const project = await openProject(cli, options, 'use')
    await withCopyTargets(cli, { project, service: copy.service, options }, (targets) =>
      copyFiles(cli, copy, targets, options),
    )
    if (cli.stderr.isTTY) cli.stderr.write(`Copied ${source} to ${target}\n`)
    return 0
  },
}

async function copyFiles(cli: Cli, copy: Copy, targets: CopyTargets, options: OptionValues): Promise<void> {
  const { direction, service, local, remote } = copy
  const archive = options['archive'] === true
  const how = { archive, keepsOwners: !archive, followLink: options['followLink'] === true, quiet: true }
  const containers = direction === 'out' ? targets.containers.slice(0, 1) : targets.containers
  if (local === '-' && containers.length > 1)
    throw invalidArgument('cp', `standard input can go to only one replica of ${service}; choose it with --index`)
  for (const id of containers) {
    if (direction === 'in') {
      const container = await cli.client().call('GET /containers/{id}/json', { params: { id } })
      requireWritable(copy, container, targets.areTemporary)
    }
    const transfer = () =>
      direction === 'in' ? copyIn(cli, local, id, remote, how) : copyOut(cli, id, remote, local, how)
    // A stream cannot be repeated.
    await (local === '-' ? transfer() : repeatAfterExit(transfer))
  }
}

function parseCopy(source: string, target: string): Copy {
  const from = splitCopyArgument(source)
  const to = splitCopyArgument(target)
  if (from.container !== '' && to.container !== '')
    throw invalidArgument('cp', 'copying between services is not supported')
  if (from.container !== '') return { direction: 'out', service: from.container, remote: from.path, local: to.path }
  if (to.container !== '') return { direction: 'in', service: to.container, remote: to.path, local: from.path }
  throw invalidArgument('cp', 'either the source or the target must name a service, as in app:/data/app.ini')
}

type Mount = ContainerInspect['Mounts'][number]

const toDirectory = (path: string): string => posix.join('/', path, '/')
const contains = (directory: string, path: string): boolean => toDirectory(path).startsWith(toDirectory(directory))

/** Returns the innermost mount that contains the path. */
function findMount(mounts: readonly Mount[], path: string): Mount | undefined {
  const around = mounts.filter(({ Destination }) => contains(Destination, path))
  return around.sort((a, b) => b.Destination.length - a.Destination.length)[0]
}

/** An anonymous volume, which has a random name, ends with its container. */
function outlivesContainer({ Type, Name = '' }: Mount): boolean {
  return Type === 'bind' || (Type === 'volume' && !/^[0-9a-f]{64}$/.test(Name))
}

/** Refuses a target that is read-only, or where the service would never see the files. */
function requireWritable({ service, remote }: Copy, { Mounts }: Partial<ContainerInspect>, isTemporary: boolean): void {
  // A user who may only view the stack sees no mounts. The cluster refuses the copy, and says why.
  if (Mounts === undefined) return
  const mount = findMount(Mounts, remote)
  if (mount?.RW === false) {
    const advice = 'if it comes from your project, edit it there and run "essaim compose up -d"'
    throw failedPrecondition('cp', `${mount.Destination} is read-only in ${service}; ${advice}`)
  }
  if (!isTemporary || (mount !== undefined && outlivesContainer(mount))) return
  const volumes = Mounts.filter((each) => each.RW && outlivesContainer(each)).map(({ Destination }) => Destination)
  const alternative = volumes.length > 0 ? `, or copy into a volume: ${volumes.join(', ')}` : ''
  const problem = `${remote} is not in a volume, and ${service} will start in a new container`
  throw failedPrecondition('cp', `${problem}; run "essaim compose up -d" first${alternative}`)
}

/** The engine answers with a conflict if the process of a crashing service exits during a copy. */
async function repeatAfterExit(transfer: () => Promise<unknown>): Promise<void> {
  for (let attempt = 1; ; attempt += 1) {
    try {
      await transfer()
      return
    } catch (error) {
      if (attempt === MAX_ATTEMPTS || !hasClass(error, 'conflict')) throw error
    }
  }
}
