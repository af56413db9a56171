/** Plans one RUN: its command, variables and mounts. */
import { mkdtempSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { resolvePath } from '../../shared/base/clean-path.ts'
import { invalidArgument, permissionDenied } from '../../shared/base/errors.ts'
import type { HostConfig, Mount } from '../../shared/api-types/containers.ts'
import type { ImageConfig } from '../../shared/api-types/images.ts'
import {
  commandWords,
  readMount,
  type HereDocument,
  type Instruction,
  type Pair,
  type RunMount,
  type VariableLookup,
} from '../../shared/dockerfile/index.ts'
import type { ChangedDirectory } from '../../runtime/layers/contract.ts'
import type { BuildRequest } from './contract.ts'
import { digestOfSources } from './files.ts'
import { listMountPoints, removeMountPoints } from './mount-points.ts'
import type { StageParts } from './parts.ts'
import { findMountSource, prepareMounts } from './run-mounts.ts'
import { runCommand } from './run.ts'

export type RunInstruction = Extract<Instruction, { readonly is: 'RUN' }>

/** The state of a stage before the instruction. */
export interface RunScope {
  readonly config: ImageConfig
  /** The build arguments that the command sees. */
  readonly declared: readonly Pair[]
  readonly lookup: VariableLookup
  readonly expand: (word: string) => string
}

export interface RunStep {
  /** Text in the image's history. */
  readonly createdBy: string
  /** See `BuildStep.inputs`. */
  readonly inputs: unknown
  /** Runs the command in a container of the image, and passes its changes to `commit`. */
  apply(imageId: string, commit: (changes: ChangedDirectory) => Promise<void>): Promise<void>
}

/** BuildKit's name. A random one would end up in files that packages generate. */
const HOSTNAME = 'buildkitsandbox'

const formatVariable = ([name, value]: Pair): string => `${name}=${value}`

/** @throws invalid-argument `no-command`, `bad-instruction`, `no-such-source`; permission-denied `host-network` */
export async function planRun(instruction: RunInstruction, scope: RunScope, parts: StageParts): Promise<RunStep> {
  const { request, images, snapshots } = parts
  const { script, network } = instruction
  const command = commandWords(instruction.command, scope.config)
  if (command.length === 0) throw invalidArgument('no-command', 'RUN requires at least one argument')
  const container = containerFor(instruction, request)
  const hostname = request.arguments['BUILDKIT_SANDBOX_HOSTNAME'] || HOSTNAME
  const written = readMounts(instruction, scope)
  const mounts = written.map((mount) => withAbsoluteTarget(mount, scope.config))
  const values = scope.declared.map(formatVariable)
  const flags = network === '' ? [] : [`--network=${network}`]
  for (const [index, mount] of mounts.entries())
    flags.push(`--mount=${instruction.mounts[index] ?? ''}${await describeFiles(mount, parts)}`)
  return {
    createdBy: [...(values.length === 0 ? [] : [`|${values.length}`, ...values]), ...flags, ...command].join(' '),
    inputs: ['RUN', values, flags, command, script?.name, hostname],
    async apply(imageId, commit) {
      const mountPoints = await listMountPoints(images, imageId, mounts)
      using prepared = await prepareMounts(mounts, parts)
      const run = {
        imageId,
        container,
        hostname,
        userNamespace: request.confinement?.userNamespace,
        blocked: request.confinement?.blocked,
        command: script === undefined ? command : scriptCommand(script, scope.config),
        env: [
          ...values,
          ...parts.arguments.proxies().map(formatVariable),
          ...listDefaults(scope, written.find(({ type }) => type === 'ssh')?.target),
        ],
        mounts: [...prepared.mounts, ...(script === undefined ? [] : [mountScript(script, parts.scratch)])],
        memoryFiles: prepared.memoryFiles,
        secretEnv: prepared.secretEnv,
        remove: request.remove,
        forceRemove: request.forceRemove,
      }
      await runCommand(parts, run, async (containerId) => {
        const changes = snapshots.changedDirectory(containerId)
        removeMountPoints(changes.upperDir, mountPoints)
        await commit(changes)
      })
    },
  }
}

function readMounts(instruction: RunInstruction, { expand }: RunScope): readonly RunMount[] {
  const mounts: RunMount[] = []
  for (const text of instruction.mounts)
    mounts.push(readMount(expand(text), mounts.filter(({ type }) => type === 'ssh').length))
  return mounts
}

function withAbsoluteTarget(mount: RunMount, { WorkingDir }: ImageConfig): RunMount {
  if (mount.target === '') return mount
  const target = resolvePath(WorkingDir ?? '/', mount.target)
  if (target === '/')
    throw invalidArgument('bad-instruction', 'invalid mount target "/": name a target, or set WORKDIR')
  return { ...mount, target }
}

/** Returns the digest of a mount's files for the history, so that a step with other files is not reused. */
async function describeFiles(mount: RunMount, parts: StageParts): Promise<string> {
  if (mount.type !== 'bind' && mount.from === '') return ''
  return ` (${digestOfSources([await findMountSource(mount, parts)])})`
}

/** Sets `SSH_AUTH_SOCK`, and removes the engine's `HOSTNAME`, unless the Dockerfile sets them. */
function listDefaults({ lookup }: RunScope, agentSocket: string | undefined): readonly string[] {
  const entries = lookup('HOSTNAME') === undefined ? ['HOSTNAME'] : []
  // An empty HOME gives way to the user's directory.
  if (lookup('HOME') === '') entries.push('HOME')
  if (agentSocket !== undefined && lookup('SSH_AUTH_SOCK') === undefined) entries.push(`SSH_AUTH_SOCK=${agentSocket}`)
  return entries
}

const scriptPath = ({ name }: HereDocument): string => `/dev/pipes/${name}`

/** A SHELL may prepare the environment, as `bash -lc` does. The default one adds nothing, and the image may lack it. */
const scriptCommand = (script: HereDocument, { Shell }: ImageConfig): readonly string[] => [
  ...(Shell ?? []),
  scriptPath(script),
]

/** Returns a mount that provides a here-document with a `#!` line as an executable file. */
function mountScript(script: HereDocument, scratch: string): Mount {
  const file = join(mkdtempSync(join(scratch, 'script-')), 'script')
  writeFileSync(file, script.content, { mode: 0o755 })
  return { Type: 'bind', Source: file, Target: scriptPath(script), ReadOnly: true }
}

/** On the host's network, a build can reach local services, perhaps the Engine API. So the user must allow it. */
export const mayUseHostNetwork = ({ container, allowsHostNetwork }: BuildRequest): boolean =>
  allowsHostNetwork || container.NetworkMode === 'host'

/** Returns the settings of a command's container. @throws permission-denied `host-network` */
function containerFor({ network }: RunInstruction, request: BuildRequest): Partial<HostConfig> {
  const { container } = request
  if (network === 'host' && !mayUseHostNetwork(request))
    throw permissionDenied(
      'host-network',
      request.confinement === undefined
        ? 'network.host is not allowed: RUN --network=host needs a build with --allow network.host or --network host'
        : "the build of a release cannot use the host's network: remove --network=host from RUN",
    )
  return ['', 'default'].includes(network) ? container : { ...container, NetworkMode: network }
}
