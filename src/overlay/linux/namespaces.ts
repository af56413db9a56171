/**
 * Manages the network namespaces that the kernel thread works in: creates and enters them, and keeps sockets for each.
 *
 * Nothing may be awaited between entering and leaving a namespace, because a thread is in one namespace at a time. If
 * returning to the host's namespace fails, the process is aborted. All later steps would otherwise change the wrong
 * namespace.
 */
import { randomInt } from 'node:crypto'
import { closeSync, mkdirSync, openSync, rmSync, writeFileSync } from 'node:fs'
import { dirname } from 'node:path'
import { abortProcess, libc } from '../../shared/base/libc.ts'
import { HeldSocketQueues } from './held-sockets.ts'
import { EssaimError } from '../../shared/base/errors.ts'
import { check, CLONE_NEWNET, MNT_DETACH, MS_BIND } from './libc.ts'
import { NETLINK_GENERIC, NETLINK_NETFILTER, NETLINK_ROUTE, NETLINK_SOCK_DIAG, NetlinkSocket } from './netlink.ts'
import { planFresh, type Ruleset, type TableChange } from '../model/ruleset.ts'
import {
  describeTable,
  FAMILY_NUMBERS,
  rulesGeneration,
  runTransaction,
  tablesThatDropForwarded,
  type TransactionOptions,
} from './nftables/index.ts'
import { RouteSocket } from './rtnetlink.ts'
import { WireguardSocket } from './wireguard.ts'

/**
 * Maximum number of namespaces with open sockets, at most four descriptors each. The least recently used one is closed
 * first.
 */
const OPEN_LIMIT = 1_024

/**
 * Maximum number of sockets that wait to be closed, because they keep their namespaces alive. When there are more, all
 * are closed at the same time, even if that takes long.
 */
const RETIRED_LIMIT = 256

/**
 * Maximum number of attempts while another program keeps changing rules. After that, the change is made without
 * checking the generation, and the next check reports the rules as changed.
 */
const GENERATION_TRIES = 5

/** setns(2) allocates memory, which can fail for a moment. */
const RETURN_TRIES = 3

/** Errors of kernels that do not know the table flags `persist` (Linux 6.9) or `owner` (Linux 5.12). */
const UNKNOWN_FLAG: readonly string[] = ['EOPNOTSUPP', 'EINVAL']

/** `untouched`: there was never a transaction. `same`: there was none since the plane's last one. */
export type RulesState = 'untouched' | 'same' | 'changed'

/** Generation of a namespace whose rules were never changed. */
const FIRST_GENERATION = 1

/** The namespace in which the thread has started. */
export const HOST_NAMESPACE = ''

class Entry {
  readonly fd: number
  route: RouteSocket | undefined
  netfilter: NetlinkSocket | undefined
  diagnostics: NetlinkSocket | undefined

  constructor(path: string) {
    this.fd = openSync(path, 'r')
  }

  /** Closes everything except the netfilter socket, which is returned. */
  close(): NetlinkSocket | undefined {
    this.route?.close()
    this.diagnostics?.close()
    closeSync(this.fd)
    return this.netfilter
  }
}

export class Namespaces {
  readonly #host = new Entry('/proc/thread-self/ns/net')
  /**
   * Netfilter sockets that wait to be closed. Closing one waits for an RCU grace period (15 to 30 ms) while the kernel
   * frees removed rules. Closing many together waits only once.
   */
  readonly #retired: NetlinkSocket[] = []
  /**
   * Generation of each namespace's rules after the plane's last change. NaN when other programs have changed them, too.
   */
  readonly #generations = new Map<string, number>()
  /** Whether the kernel supports tables with an owner, and whether this process owns the host's tables. */
  #canOwn = true
  #owning = false
  #lacksNumgen = false
  /** DNS sockets of containers, which a separate process keeps open as well. */
  readonly held = new HeldSocketQueues()
  /** Open namespaces, least recently used first. */
  readonly #open = new Map<string, Entry>()
  /** Sockets that were used since the last `startBatch`. */
  readonly #used = new Set<RouteSocket>()
  readonly #chooseFirstTurn: () => number

  /** @param chooseFirstTurn returns `TransactionOptions.firstTurn` for each transaction */
  constructor(chooseFirstTurn = (): number => randomInt(2 ** 30)) {
    this.#chooseFirstTurn = chooseFirstTurn
  }

  #entry(path: string): Entry {
    if (path === HOST_NAMESPACE) return this.#host
    let entry = this.#open.get(path)
    if (entry) this.#open.delete(path)
    else entry = new Entry(path)
    this.#open.set(path, entry)
    if (this.#open.size > OPEN_LIMIT) {
      for (const oldest of this.#open.keys()) {
        this.forget(oldest)
        break
      }
    }
    return entry
  }

  /** Clears the caches of the last batch, because links may have changed since. */
  startBatch(): void {
    for (const socket of this.#used) socket.forgetIndexes()
    this.#used.clear()
  }

  /** Returns a descriptor of the namespace. It is valid until the next call of this object. */
  descriptor(path: string): number {
    return this.#entry(path).fd
  }

  /** Runs `action` in the namespace. */
  within<T>(path: string, action: () => T): T {
    if (path === HOST_NAMESPACE) return action()
    return this.#enter(this.#entry(path).fd, action)
  }

  #enter<T>(fd: number, action: () => T): T {
    check(libc.setns(fd, CLONE_NEWNET), 'enter a network namespace')
    try {
      return action()
    } finally {
      this.#returnToHost()
    }
  }

  #returnToHost(): void {
    for (let tries = 0; tries < RETURN_TRIES; tries += 1) if (libc.setns(this.#host.fd, CLONE_NEWNET) === 0) return
    abortProcess("cannot return to the host's network namespace")
  }

  route(path: string): RouteSocket {
    const entry = this.#entry(path)
    entry.route ??= this.within(path, () => new RouteSocket(new NetlinkSocket(NETLINK_ROUTE)))
    this.#used.add(entry.route)
    return entry.route
  }

  netfilter(path: string): NetlinkSocket {
    const entry = this.#entry(path)
    entry.netfilter ??= this.within(path, () => new NetlinkSocket(NETLINK_NETFILTER))
    return entry.netfilter
  }

  diagnostics(path: string): NetlinkSocket {
    const entry = this.#entry(path)
    entry.diagnostics ??= this.within(path, () => new NetlinkSocket(NETLINK_SOCK_DIAG))
    return entry.diagnostics
  }

  /**
   * Runs one nftables transaction.
   *
   * The kernel counts all transactions of a namespace in its generation. This records the new generation, so that
   * `checkRules` can detect transactions of other programs. To be sure of the number, it passes the expected current
   * generation, and the kernel refuses the transaction if that differs. The last attempt passes none.
   *
   * @param whole whether the changes replace all of the plane's rules, whatever was there
   * @param owned makes this process the owner of the tables, if the kernel supports it. Another program that deletes
   * all rules then leaves them alone. Only for the host's namespace.
   */
  changeRules(path: string, changes: readonly TableChange[], whole: boolean, owned = false): void {
    const socket = this.netfilter(path)
    const known = this.#generations.get(path)
    for (let tries = 0; tries < (whole ? GENERATION_TRIES : 1); tries += 1) {
      const generation = whole ? rulesGeneration(socket) : known
      if (
        generation === undefined ||
        Number.isNaN(generation) ||
        !this.#transact(socket, changes, { generation, owned })
      )
        continue
      this.#generations.set(path, generation + 1)
      if (owned) this.#owning = this.#canOwn
      return
    }
    this.#generations.set(path, Number.NaN)
    this.#transact(socket, changes, { owned })
    if (owned && whole) this.#owning = this.#canOwn
  }

  #transact(socket: NetlinkSocket, changes: readonly TableChange[], options: TransactionOptions): boolean {
    const owned = options.owned === true && this.#canOwn
    try {
      return this.#send(socket, changes, { ...options, owned })
    } catch (thrown) {
      if (!owned || !(thrown instanceof EssaimError) || !UNKNOWN_FLAG.includes(String(thrown.facts.errno))) throw thrown
      const done = this.#send(socket, changes, { ...options, owned: false })
      this.#canOwn = false
      return done
    }
  }

  /** The kernel of LinuxKit, the base of Docker Desktop, lacks `numgen`. An unknown expression fails with ENOENT. */
  #send(socket: NetlinkSocket, changes: readonly TableChange[], options: TransactionOptions): boolean {
    const firstTurn = this.#chooseFirstTurn()
    try {
      return runTransaction(socket, changes, { ...options, firstTurn, lacksNumgen: this.#lacksNumgen })
    } catch (thrown) {
      if (this.#lacksNumgen || !(thrown instanceof EssaimError) || thrown.facts.errno !== 'ENOENT') throw thrown
      this.#lacksNumgen = runTransaction(socket, changes, { ...options, lacksNumgen: true })
      return this.#lacksNumgen
    }
  }

  /** Returns the number of transactions that have changed the namespace's rules. */
  rulesGeneration(path: string): number {
    return rulesGeneration(this.netfilter(path))
  }

  /** Records that the rules of this generation were checked and are correct. */
  settleRules(path: string, generation: number): void {
    this.#generations.set(path, generation)
  }

  /**
   * Returns how `describeRules` shows an unchanged table of this ruleset. Creates the table in a temporary namespace.
   */
  expectRules(ruleset: Ruleset): string {
    check(libc.unshare(CLONE_NEWNET), 'create a network namespace')
    try {
      const socket = new NetlinkSocket(NETLINK_NETFILTER)
      this.#retired.push(socket)
      this.#send(socket, [planFresh(ruleset)], {})
      return describeTable(socket, FAMILY_NUMBERS[ruleset.family], ruleset.table).join('\n')
    } finally {
      this.#returnToHost()
    }
  }

  /** Returns one of the plane's tables as text that can be compared. */
  describeRules(path: string, family: keyof typeof FAMILY_NUMBERS, table: string): string {
    return describeTable(this.netfilter(path), FAMILY_NUMBERS[family], table).join('\n')
  }

  tablesThatDropForwarded(path: string): readonly string[] {
    return tablesThatDropForwarded(this.netfilter(path))
  }

  /**
   * Returns whether the rules are as the plane's last transaction left them. Every transaction of any program increases
   * the generation.
   */
  checkRules(path: string): RulesState {
    if (path === HOST_NAMESPACE && this.#owning) return 'same'
    const generation = rulesGeneration(this.netfilter(path))
    if (this.#generations.get(path) === generation) return 'same'
    return generation <= FIRST_GENERATION ? 'untouched' : 'changed'
  }

  /**
   * Creates a namespace and keeps it alive with a bind mount at `path`.
   *
   * @param source path of an empty namespace that is taken instead of a new one
   */
  create(path: string, source?: string): void {
    const pin = (from: string): void => {
      check(libc.mount(from, path, null, MS_BIND, null), `pin a network namespace at ${path}`)
    }
    mkdirSync(dirname(path), { recursive: true, mode: 0o700 })
    writeFileSync(path, '', { flag: 'wx', mode: 0o444 })
    try {
      if (source !== undefined) {
        pin(source)
        return
      }
      check(libc.unshare(CLONE_NEWNET), 'create a network namespace')
      try {
        pin('/proc/thread-self/ns/net')
      } finally {
        this.#returnToHost()
      }
    } catch (thrown) {
      rmSync(path, { force: true })
      throw thrown
    }
  }

  /**
   * Removes the bind mount and closes the sockets. The kernel deletes the namespace when its last process has exited.
   */
  remove(path: string): void {
    this.forget(path)
    this.#generations.delete(path)
    // EINVAL means that it is not mounted. After any other error, removing the file fails as well.
    libc.umount2(path, MNT_DETACH)
    rmSync(path, { force: true })
  }

  /** Closes the sockets that are kept for a namespace. */
  forget(path: string): void {
    const socket = this.#open.get(path)?.close()
    this.#open.delete(path)
    if (socket !== undefined) this.#retired.push(socket)
    if (this.#retired.length > RETIRED_LIMIT) this.closeRetired()
  }

  /** Closes the waiting sockets. Call this when no steps are waiting for the thread. */
  closeRetired(): void {
    for (const socket of this.#retired.splice(0)) socket.close()
  }

  /** Closes everything, so that another thread of this process can own the rules. */
  close(): void {
    for (const path of [...this.#open.keys()]) this.forget(path)
    this.closeRetired()
    this.#host.close()?.close()
    this.#owning = false
  }

  /**
   * Runs `action` with a WireGuard socket in the host's namespace, where the tunnels between nodes are. The socket is
   * opened for each use, because uses are rare.
   *
   * @throws failed-precondition `kernel-feature-missing`
   */
  withWireguard<T>(action: (socket: WireguardSocket) => T): T {
    const socket = new NetlinkSocket(NETLINK_GENERIC)
    try {
      return action(new WireguardSocket(socket))
    } finally {
      socket.close()
    }
  }

  get hasRetired(): boolean {
    return this.#retired.length > 0
  }
}
