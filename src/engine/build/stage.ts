/** Executes the instructions of one stage. Each changes the current image. */
import { mkdtempSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Readable } from 'node:stream'
import { setImmediate } from 'node:timers/promises'
import type { Allowance } from '../../shared/base/allowance.ts'
import { resolvePath } from '../../shared/base/clean-path.ts'
import { invalidArgument, permissionDenied } from '../../shared/base/errors.ts'
import type { HostConfig, Mount } from '../../shared/api-types/containers.ts'
import type { ImageConfig, OciPlatform } from '../../shared/api-types/images.ts'
import { signalNumber } from '../../runtime/container/index.ts'
import {
  commandWords,
  configure,
  configures,
  DEFAULT_SHELL,
  expandWord,
  instructionAllowance,
  readMount,
  type BuildArguments,
  type ConfigInstruction,
  type Escape,
  type Instruction,
  type VariableLookup,
  type RunMount,
} from '../../runtime/dockerfile/index.ts'
import type { BuildStep } from '../../runtime/image/index.ts'
import type { ChangedFolder } from '../../runtime/layers/contract.ts'
import type { LoopbackAccess } from '../../runtime/registry/index.ts'
import { makeFolderInRoot } from '../../runtime/tree/index.ts'
import type { BuildRequest } from './contract.ts'
import type { BuildParts } from './parts.ts'
import { copyAsLayer } from './copy-as-layer.ts'
import { copyInto, isArchive, resolveOwner, unpackInto, type CopyInstructionOptions } from './copy.ts'
import { digestOfSources, findSource, type CopySource } from './files.ts'
import { gatherSources, type Gathered } from './gather.ts'
import { prepareMounts, removeMountPoints } from './run-mounts.ts'
import { runCommand } from './run.ts'

type Run = Extract<Instruction, { readonly is: 'RUN' }>
type Copy = Extract<Instruction, { readonly is: 'COPY' | 'ADD' }>

/** What a stage needs from its build. */
export interface StageContext extends BuildParts {
  readonly escape: Escape
  readonly arguments: BuildArguments
  /** Returns the tree of another stage or an image. '' means the context. The tree stays until the build ends. */
  readonly treeOf: (from: string, forContainer?: boolean) => Promise<string>
  /** A folder that is removed after the build. */
  readonly scratch: string
  /** Limits the memory that the configs of new images take, in bytes. */
  readonly configs: Allowance
}

export class StageRun {
  readonly #context: StageContext
  readonly #platform: OciPlatform
  #imageId: string
  #config: ImageConfig
  #author = ''
  #commandSet = false
  /** Set after the first step that is not in the cache: no later step can be there. */
  #cacheEnded: boolean

  constructor(
    context: StageContext,
    base: { readonly imageId: string; readonly config: ImageConfig; readonly platform: OciPlatform },
  ) {
    this.#context = context
    this.#imageId = base.imageId
    this.#config = base.config
    this.#platform = base.platform
    this.#cacheEnded = context.request.noCache
  }

  /** Id of the current image. '' if there is none yet. */
  get imageId(): string {
    return this.#imageId
  }

  get config(): ImageConfig {
    return this.#config
  }

  /** Removes the ONBUILD instructions, so that the next image does not inherit them, and returns them. */
  dropTriggers(): readonly string[] {
    const { OnBuild, ...rest } = this.#config
    this.#config = rest
    return OnBuild ?? []
  }

  async execute(instruction: Instruction): Promise<void> {
    // Yield to the event loop. Cached steps do no I/O, so many of them in a row would block all other work.
    await setImmediate()
    this.#context.signal.throwIfAborted()
    if (instruction.is === 'RUN') await this.#run(instruction)
    else if (instruction.is === 'COPY' || instruction.is === 'ADD') await this.#copy(instruction)
    else if (configures(instruction)) await this.#configure(instruction)
  }

  /** Looks up variables of the image first, then build arguments. */
  get #lookup(): VariableLookup {
    const env = new Map(this.#config.Env?.map((entry) => entry.split(/=(.*)/s, 2) as [string, string]))
    return (name) => env.get(name) ?? this.#context.arguments.declared(name)
  }

  /** Returns the function that expands the words of one instruction. */
  #expander(): (word: string) => string {
    const lookup = this.#lookup
    const work = instructionAllowance()
    return (word) => expandWord(word, this.#context.escape, lookup, work)
  }

  /** @param comment describes a step without a shell command, as in Docker's image history */
  #step(comment: string, config = this.#config): BuildStep {
    const shell = config.Shell?.length ? config.Shell : DEFAULT_SHELL
    return this.#bareStep(`${shell.join(' ')} #(nop) ${comment}`, config)
  }

  #bareStep(createdBy: string, config = this.#config): BuildStep {
    const scope = this.#context.request.confinement?.scope
    return { parentId: this.#imageId, config, createdBy, author: this.#author, platform: this.#platform, scope }
  }

  /** Returns whether the step is in the cache. If so, its image becomes the current one. */
  async #isCached(step: BuildStep): Promise<boolean> {
    if (this.#cacheEnded) return false
    const found = await this.#context.images.findStep(step, this.#context.request.cacheFrom)
    if (found === undefined) {
      this.#cacheEnded = true
      return false
    }
    await this.#context.reporter.cached()
    this.#setImage(found, step)
    return true
  }

  #setImage(imageId: string, step: BuildStep): void {
    this.#context.holds.add(imageId)
    this.#imageId = imageId
    this.#config = step.config
  }

  async #configure(instruction: ConfigInstruction): Promise<void> {
    const { escape } = this.#context
    if (instruction.is === 'ARG') this.#declare(instruction.arguments)
    if (instruction.is === 'CMD') this.#commandSet = true
    if (instruction.is === 'MAINTAINER') this.#author = instruction.text
    const { config, comment } = configure(this.#config, instruction, {
      escape,
      lookup: this.#lookup,
      commandSet: this.#commandSet,
    })
    if (instruction.is === 'STOPSIGNAL') signalNumber(config.StopSignal ?? '')
    const step = this.#step(instruction.is === 'WORKDIR' ? comment : ` ${comment}`, config)
    if (await this.#isCached(step)) return
    if (instruction.is === 'WORKDIR') {
      await this.#withTree(step, async (tree) => {
        makeFolderInRoot(tree, config.WorkingDir ?? '/')
        return undefined
      })
    } else await this.#addImage(step)
  }

  /** Declares build arguments. Each may use those before it. */
  #declare(declared: Extract<Instruction, { readonly is: 'ARG' }>['arguments']): void {
    const { escape, arguments: known } = this.#context
    const work = instructionAllowance()
    const lookup = this.#lookup
    for (const { name, value } of declared)
      known.declare(name, value === undefined ? undefined : expandWord(value, escape, lookup, work))
  }

  async #addImage(step: BuildStep, layer?: Readable | ChangedFolder): Promise<void> {
    const { images, configs, signal } = this.#context
    this.#setImage(await images.addStep(step, layer, signal), step)
    configs.spend(images.configBytes(this.#imageId))
  }

  /**
   * Changes the image's files, and makes the next image from the result.
   * @param change may return the archive of the new layer instead
   */
  async #withTree(step: BuildStep, change: (tree: string) => Promise<Readable | undefined>): Promise<void> {
    const { images, signal } = this.#context
    const tree = await images.openImage(this.#imageId, true)
    let archive: Readable | undefined
    try {
      archive = await change(tree.folder)
      signal.throwIfAborted()
      await this.#addImage(step, archive ?? tree.changes())
    } finally {
      archive?.destroy()
      tree.close()
    }
  }

  async #copy(instruction: Copy): Promise<void> {
    const { signal, treeOf, scratch } = this.#context
    const name = instruction.is
    const expand = this.#expander()
    const options = {
      instruction: name,
      excluded: instruction.excluded.map(expand),
      parents: instruction.parents,
      owners: instruction.from !== '' && instruction.owner === '',
      attributes: instruction.from !== '',
      signal,
    }
    const gathered = await gatherSources(instruction, expand, {
      ...options,
      treeOf,
      scratch,
      openUrl: this.#context.openUrl,
      loopback: loopbackAccessOf(this.#context.request),
    })
    const destination = expand(instruction.destination)
    const isFolder = /(?:^|\/)\.?$/.test(destination)
    if (gathered.length > 1 && !isFolder)
      throw invalidArgument(
        'bad-destination',
        `When using ${name} with more than one source file, the destination must be a directory and end with a /`,
      )
    const target =
      `${resolvePath(this.#config.WorkingDir ?? '/', destination).replace(/\/$/, '')}${isFolder ? '/' : ''}` || '/'
    const owner = expand(instruction.owner)
    const mode = parseMode(expand(instruction.mode))
    const flags = [
      ...(owner === '' ? [] : [`--chown=${owner}`]),
      ...(mode === '' ? [] : [`--chmod=${mode}`]),
      ...(instruction.unpack === undefined ? [] : [`--unpack=${instruction.unpack}`]),
    ]
    const digest = digestOfSources(gathered.map(({ source }) => source))
    const step = {
      ...this.#step([name, ...flags, digest, 'in', destination, ''].join(' ')),
      inputs: [name, flags, options.owners, gathered.map(({ downloaded }) => downloaded)],
    }
    if (await this.#isCached(step)) return
    await this.#withTree(step, async (tree) => {
      const copying = { instruction: name, owner: options.owners ? undefined : resolveOwner(tree, owner), mode, signal }
      const archive = copyAsLayer(tree, gathered, target, copying)
      if (archive === undefined) await this.#copyEach(instruction, gathered, tree, target, copying)
      return archive
    })
  }

  async #copyEach(
    instruction: Copy,
    gathered: readonly Gathered[],
    tree: string,
    target: string,
    options: CopyInstructionOptions,
  ): Promise<void> {
    for (const each of gathered) {
      // Yield to the event loop. Small files are copied synchronously, and one instruction can name very many.
      await setImmediate()
      if (await unpacks(instruction, each))
        await unpackInto(tree, fileOf(each.source), target, this.#context.scratch, options)
      else await copyInto(tree, each.source, target, options)
    }
  }

  async #run(instruction: Run): Promise<void> {
    const { engine, request, reporter, signal } = this.#context
    const command = commandWords(instruction.command, this.#config)
    if (command.length === 0) throw invalidArgument('no-command', 'RUN requires at least one argument')
    const container = containerFor(instruction, request)
    const { shown, hidden } = this.#context.arguments.visible(this.#config.Env ?? [])
    const requests = this.#mountsOf(instruction)
    const values = shown.map(([name, value]) => `${name}=${value}`)
    const flags = [
      ...(instruction.network === '' ? [] : [`--network=${instruction.network}`]),
      ...(await this.#describeMounts(instruction.mounts, requests)),
    ]
    const step = {
      ...this.#bareStep(
        [...(values.length === 0 ? [] : [`|${values.length}`, ...values]), ...flags, ...command].join(' '),
      ),
      inputs: ['RUN', shown, flags, command, instruction.script?.name],
    }
    if (await this.#isCached(step)) return
    if (this.#imageId === '')
      throw invalidArgument('no-base', 'RUN cannot execute anything: the image is still empty after FROM scratch')
    const script = this.#scriptMount(instruction)
    const prepared = await prepareMounts(requests, this.#context)
    try {
      const runRequest = {
        imageId: this.#imageId,
        command: script === undefined ? command : [script.Target ?? ''],
        env: [
          ...values,
          ...hidden.map(([name, value]) => `${name}=${value}`),
          ...this.#agentVariable(prepared.agentSocket),
        ],
        container,
        mounts: [...prepared.mounts, ...(script === undefined ? [] : [script])],
        memoryFiles: prepared.memoryFiles,
        remove: request.remove,
        forceRemove: request.forceRemove,
      }
      await runCommand({ engine, reporter, signal }, runRequest, async (containerId) => {
        const rootfs = this.#context.snapshots.find(containerId)
        if (rootfs !== undefined)
          removeMountPoints(
            rootfs,
            requests.map(({ target }) => target),
          )
        await this.#addImage(step, this.#context.snapshots.changedFolder(containerId))
      })
    } finally {
      prepared.release()
    }
  }

  #mountsOf(instruction: Run): readonly RunMount[] {
    const expand = this.#expander()
    const mounts: RunMount[] = []
    for (const text of instruction.mounts) {
      const mount = readMount(expand(text), mounts.filter(({ type }) => type === 'ssh').length)
      mounts.push({ ...mount, target: resolvePath(this.#config.WorkingDir ?? '/', mount.target) })
    }
    return mounts
  }

  /** Returns the variable `SSH_AUTH_SOCK`, unless the Dockerfile sets it. */
  #agentVariable(socket: string | undefined): readonly string[] {
    return socket === undefined || this.#lookup('SSH_AUTH_SOCK') !== undefined ? [] : [`SSH_AUTH_SOCK=${socket}`]
  }

  /**
   * Returns the mounts as the image's history shows them. Bind mounts include a digest of their files, so that changed
   * files are not taken from the cache.
   */
  async #describeMounts(written: readonly string[], requests: readonly RunMount[]): Promise<readonly string[]> {
    const described: string[] = []
    for (const [index, requested] of requests.entries()) {
      const text = `--mount=${written[index] ?? ''}`
      if (requested.type !== 'bind') {
        described.push(text)
        continue
      }
      const source = await findSource(await this.#context.treeOf(requested.from), requested.source, {
        instruction: 'RUN',
        excluded: [],
        parents: false,
        owners: true,
        isMount: true,
        attributes: requested.from !== '',
        signal: this.#context.signal,
      })
      described.push(`${text} (${digestOfSources([source])})`)
    }
    return described
  }

  /** Returns a mount that provides the here-document as an executable file, if its first line is a `#!` line. */
  #scriptMount({ script }: Run): Mount | undefined {
    if (script === undefined) return undefined
    const file = join(mkdtempSync(join(this.#context.scratch, 'script-')), 'script')
    writeFileSync(file, script.content, { mode: 0o755 })
    return { Type: 'bind', Source: file, Target: `/dev/pipes/${script.name}`, ReadOnly: true }
  }
}

/** On the host's network, a build can reach local services, perhaps the Engine API. So the user must allow it. */
const mayUseHostNetwork = ({ container, allowsHostNetwork }: BuildRequest): boolean =>
  allowsHostNetwork || container.NetworkMode === 'host'

function loopbackAccessOf(request: BuildRequest): LoopbackAccess {
  if (request.confinement?.onlyPublicDownloads === true) return 'only-public'
  return mayUseHostNetwork(request) ? 'if-named' : 'never'
}

/** Returns the settings of a command's container. @throws permission-denied `host-network` */
function containerFor({ network }: Run, request: BuildRequest): Partial<HostConfig> {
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

const fileOf = ({ folder, names }: CopySource): string => join(folder, names[0] ?? '')

/** Returns whether ADD unpacks a source. By default it unpacks archives from the context, but not downloaded ones. */
async function unpacks(instruction: Copy, { source, downloaded }: Gathered): Promise<boolean> {
  if (
    instruction.is !== 'ADD' ||
    source.isFolder ||
    instruction.unpack === false ||
    (downloaded && instruction.unpack !== true)
  )
    return false
  return await isArchive(fileOf(source))
}

function parseMode(text: string): string {
  if (text !== '' && !/^[0-7]{1,4}$/.test(text))
    throw invalidArgument(
      'bad-mode',
      `invalid chmod parameter: '${text}'. it should be octal string and between 0 and 07777`,
    )
  return text
}
