/** Keeps the user namespaces of a node: one for each stack that asks for it, and the one of `--userns-remap`. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { failedPrecondition, messageOf, throwIfTransient, unlessErrno } from '../../shared/base/errors.ts'
import { prepareMountDirectories, removeReachableRoot } from './mounts.ts'
import { probeRemapping } from './probe.ts'
import { Remapping, type RemappingSettings } from './remapping.ts'
import { chooseStackIds } from './stack-ids.ts'
import { parseRanges, type IdRange, type IdRanges } from './subordinate-ids.ts'

/** A container in the namespace of a stack. */
export interface NamespaceUser {
  readonly stack: string
  /** Its host ids, if it runs. */
  readonly ids: IdRange | undefined
}

export interface UserNamespacesOptions extends RemappingSettings {
  readonly dataRoot: string
  /** The ids of `--userns-remap`. */
  readonly sharedIds: IdRanges | undefined
  readonly listUsers: () => readonly NamespaceUser[]
}

export interface HeldRemapping extends Disposable {
  /** Undefined if containers have the host's ids. */
  readonly remapping: Remapping | undefined
}

interface StackNamespace {
  readonly ids: IdRange
  opening: Promise<Remapping> | undefined
  holders: number
}

const REQUIREMENTS =
  'User namespaces need Linux 5.19, a data root on ext4, xfs or btrfs, and an exec root that all users may pass through.'

const forUsersAndGroups = (ids: IdRange): IdRanges => ({ uids: ids, gids: ids })

export class UserNamespaces {
  readonly #options: UserNamespacesOptions
  readonly #stacks = new Map<string, StackNamespace>()
  #shared: Remapping | undefined
  #problem = ''
  #hiddenSysctls: readonly string[] = []

  constructor(options: UserNamespacesOptions) {
    this.#options = options
  }

  /** Why stacks get no namespaces on this node, or ''. Only `start` decides that, so that no task can cause it. */
  get problem(): string {
    return this.#problem
  }

  /** See `ProbeResult`. */
  get hiddenSysctls(): readonly string[] {
    return this.#hiddenSysctls
  }

  /** @throws failed-precondition `cannot-remap` if `--userns-remap` does not work */
  async start(): Promise<void> {
    const { execRoot, sharedIds } = this.#options
    prepareMountDirectories(execRoot)
    if (sharedIds !== undefined) this.#shared ??= await this.#openShared(sharedIds)
    try {
      using opened = new DisposableStack()
      const remapping = await Remapping.open(this.#options, forUsersAndGroups(chooseStackIds('', readDelegatedIds())))
      opened.defer(() => remapping.close())
      this.#hiddenSysctls = (await probeRemapping(remapping, this.#options)).hiddenSysctls
    } catch (error) {
      throwIfTransient(error)
      this.#problem = messageOf(error).replace(/\.?\n[^]*/, '')
    }
  }

  /** Containers can join each other's networks only in the same namespace, so this one outlives the process. */
  async #openShared(ids: IdRanges): Promise<Remapping> {
    const { dataRoot } = this.#options
    const directory = join(dataRoot, 'userns', `${ids.uids.first}.${ids.gids.first}`)
    try {
      const remapping = await Remapping.open(this.#options, ids, join(directory, 'namespace'))
      await probeRemapping(remapping, this.#options)
      return remapping
    } catch (cause) {
      throw failedPrecondition('cannot-remap', `--userns-remap: ${messageOf(cause)}`, { cause, hint: REQUIREMENTS })
    }
  }

  /**
   * Returns the host ids of a stack that has a container. Without a stack, returns the ids of `--userns-remap`.
   *
   * @throws resource-exhausted `no-free-ids`
   */
  idsOf(stack: string | undefined): IdRanges | undefined {
    return stack === undefined ? this.#options.sharedIds : forUsersAndGroups(this.#assign(stack).ids)
  }

  /**
   * Opens the namespace of a stack, or else the namespace of `--userns-remap`. The stack keeps its ids until the result
   * is disposed of, and for as long as it has containers.
   *
   * @throws resource-exhausted `no-free-ids`; failed-precondition `cannot-remap`
   */
  async hold(stack: string | undefined): Promise<HeldRemapping> {
    if (stack === undefined) return { remapping: this.#shared, [Symbol.dispose]: () => undefined }
    const namespace = this.#assign(stack)
    namespace.holders += 1
    const release = (): void => {
      namespace.holders -= 1
    }
    try {
      namespace.opening ??= Remapping.open(this.#options, forUsersAndGroups(namespace.ids))
      return { remapping: await namespace.opening, [Symbol.dispose]: release }
    } catch (cause) {
      namespace.opening = undefined
      release()
      throw failedPrecondition('cannot-remap', `stack ${stack} gets no user ids: ${messageOf(cause)}`, { cause })
    }
  }

  /**
   * Removes the directory that `Remapping.exposeRoot` has left. runc needs that directory for each `exec`, so call this
   * after the run.
   */
  release(containerId: string): void {
    removeReachableRoot(this.#options.execRoot, containerId)
  }

  #assign(stack: string): StackNamespace {
    const known = this.#stacks.get(stack)
    if (known !== undefined) return known
    const users = this.#options.listUsers()
    this.#closeUnused(new Set(users.map((user) => user.stack)))
    const taken = [...users, ...this.#stacks.values()].flatMap(({ ids }) => ids ?? [])
    // An earlier process may have started containers of this stack.
    const inUse = users.find((user) => user.stack === stack && user.ids !== undefined)?.ids
    const ids = inUse ?? chooseStackIds(stack, [...taken, ...readDelegatedIds()])
    const namespace: StackNamespace = { ids, opening: undefined, holders: 0 }
    this.#stacks.set(stack, namespace)
    return namespace
  }

  #closeUnused(used: ReadonlySet<string>): void {
    for (const [stack, { holders, opening }] of this.#stacks) {
      if (holders > 0 || used.has(stack)) continue
      this.#stacks.delete(stack)
      void opening?.then((remapping) => remapping.close())
    }
  }
}

/** Returns the ids that the machine's users may take, which include the ids of `--userns-remap`. */
function readDelegatedIds(): readonly IdRange[] {
  const read = (file: string): string => unlessErrno(['ENOENT'], () => readFileSync(file, 'utf8')) ?? ''
  return ['/etc/subuid', '/etc/subgid'].map(read).flatMap(parseRanges)
}
