/** Moves the trees of a project's files between nodes. Managers send them; a worker can only receive. */
import type { Readable } from 'node:stream'
import { toUploadScope, type TreeUpload } from '../../shared/releases/built-images.ts'
import { failedPrecondition, messageOf } from '../../shared/base/errors.ts'
import { sendTree, type FileStore } from '../file-trees/index.ts'
import { MISSING_FILES } from '../../shared/peer/calls/builds.ts'
import type { RequestOf, StreamContext } from '../../shared/peer/index.ts'
import type { ImageComponents } from './contract.ts'
import { readMessage, sendError, sendMessage } from '../../shared/peer/messages.ts'

type Tree = RequestOf<'files.has'>

/** 2 GiB at 10 Mbit/s. */
const SEND_TIMEOUT_MS = 30 * 60_000
/** The first survey of a large tree on a cold disk takes some seconds. */
const FIND_TIMEOUT_MS = 30_000

export class ProjectTrees {
  readonly #components: ImageComponents
  readonly #store: FileStore

  constructor(components: ImageComponents, store: FileStore) {
    this.#components = components
    this.#store = store
  }

  /**
   * Takes one round of a client's upload. A complete tree goes to all managers, so that the client can deploy through
   * any of them. The response waits for the first copy: then the release survives the loss of this manager.
   *
   * @returns the digests of the objects that the tree still lacks
   * @throws the errors of `StackFiles.receive`
   */
  async upload(upload: TreeUpload, pack: Readable): Promise<readonly string[]> {
    const { peers, nodeId, logger } = this.#components
    const { tree, uploaderId } = upload
    const stack = toUploadScope(upload.stack, uploaderId)
    const missing = await this.#store.of(stack).receive(tree, pack)
    const others = peers.managers().filter((id) => id !== nodeId())
    if (missing.length > 0 || others.length === 0) return missing
    const copies = others.map((id) => this.send({ stack, tree, nodeId: id }, AbortSignal.timeout(SEND_TIMEOUT_MS)))
    await Promise.any(copies).catch((error: unknown) => {
      const reason = messageOf(error instanceof AggregateError ? error.errors[0] : error)
      logger.warn({ stack, reason }, "cannot copy a project's files to another manager")
    })
    return missing
  }

  /** Serves `files.has`. */
  has({ stack, tree }: Tree): Promise<boolean> {
    return this.#store.of(stack).has(tree)
  }

  /** Serves `files.send`. @throws the receiver's error; data-loss `object-damaged`; unavailable `node-unreachable` */
  async send({ stack, tree, nodeId }: RequestOf<'files.send'>, signal: AbortSignal): Promise<void> {
    await sendTree(this.#store.of(stack), async (pack) => {
      const socket = await this.#components.peers.stream(nodeId, 'files.receive', { stack, tree }, { signal })
      try {
        pack.on('error', (error) => socket.destroy(error)).pipe(socket)
        return (await readMessage(socket, MISSING_FILES)).missing
      } finally {
        pack.destroy()
        socket.destroy()
      }
    })
  }

  /** Serves `files.receive`. */
  async receive({ stack, tree }: Tree, { accept }: StreamContext): Promise<void> {
    const socket = accept()
    try {
      sendMessage(socket, { missing: await this.#store.of(stack).receive(tree, socket) })
    } catch (error) {
      sendError(socket, error)
    }
  }

  /** Makes sure that a node has a tree. @throws failed-precondition `files-missing` */
  async bringTo(nodeId: string, tree: Tree, signal: AbortSignal): Promise<void> {
    const { peers } = this.#components
    const options = { signal, timeoutMs: FIND_TIMEOUT_MS }
    if (await peers.call(nodeId, 'files.has', tree, options)) return
    const holderId = await this.#findHolder(tree, signal)
    if (holderId === undefined)
      throw failedPrecondition(
        'files-missing',
        'no manager that responds has the uploaded files of this user; deploy again from the directory of the project',
      )
    await peers.call(holderId, 'files.send', { ...tree, nodeId }, { signal, timeoutMs: SEND_TIMEOUT_MS })
  }

  /** Returns the id of a manager that has the tree, if possible of this one. */
  async #findHolder(tree: Tree, signal: AbortSignal): Promise<string | undefined> {
    const { peers, nodeId } = this.#components
    if (await this.has(tree)) return nodeId()
    const responses = await peers.askAll('files.has', tree, { signal, timeoutMs: FIND_TIMEOUT_MS, onlyManagers: true })
    return responses.find(({ reply }) => reply === true)?.nodeId
  }
}
