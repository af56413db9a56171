/**
 * Simulates several hosts of a cluster on one machine, with namespaces.
 *
 * A host has a network, a UTS and a mount namespace, which one process keeps open. All processes of a host are in one
 * cgroup. A host has its own hostname, /run and /etc/resolv.conf. Its only interface, eth0, is connected to a bridge
 * with the other hosts.
 *
 * `enter` returns the arguments for running a command in a host. All resources of a host start with the network's name,
 * so that `removeLeftovers` finds them after a crash.
 */
import { execFile, spawn, type ChildProcess } from 'node:child_process'
import { existsSync, mkdirSync, readdirSync, readFileSync, rmdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { promisify } from 'node:util'
import { deadlineExceeded, internalError, unlessErrno } from '../../src/shared/base/errors.ts'
import { quoteWord } from '../../src/shared/syntax/shell.ts'

const run = promisify(execFile)

/** Timeout for a host's processes to exit after SIGKILL. A process that needs longer hangs in the kernel. */
const KILL_DEADLINE_MS = 10_000
/** Mount point of the cgroup hierarchies, for version 1 and 2. */
const CGROUP_ROOT = '/sys/fs/cgroup'

export interface HostNetworkOptions {
  /** Prefix of all names. At most 8 characters, because the length of interface names is limited. */
  readonly name: string
  /** The first three numbers of the hosts' IPv4 network, such as `198.18.0`. */
  readonly prefix: string
  /**
   * `machine`: the bridge is in the machine's own network namespace, so the machine can reach the hosts. `namespace`:
   * the bridge is in a separate namespace, and the machine's network does not change.
   */
  readonly bridge: 'machine' | 'namespace'
  /** Directory for the state of all hosts. Each host has a subdirectory with its name. */
  readonly stateDir: string
  /** Directory for sockets, which the hosts and the machine share. It has the same path everywhere. */
  readonly sharedRunDir: string
}

export interface Host {
  readonly name: string
  readonly address: string
  readonly pid: number
  /** Directory for the host's own state, on the machine's disk. */
  readonly stateDir: string
  /** Path of the host's cgroup, relative to the root of each hierarchy. */
  readonly cgroup: string
  /** Returns a command with the arguments that run it in the host: `nsenter …`. */
  enter(command: readonly string[]): readonly [string, ...string[]]
  /** Runs a command in the host and returns its standard output. Rejects if the exit status is not 0. */
  run(command: readonly string[]): Promise<string>
  /** Starts a process in the host and its cgroup. */
  spawn(
    command: readonly string[],
    options?: { readonly env?: NodeJS.ProcessEnv; readonly logFile?: string },
  ): ChildProcess
  /** Connects or disconnects the host's network link. */
  setLink(up: boolean): Promise<void>
  /** Returns the pids of all processes in the host's cgroup, including containers. */
  pids(): readonly number[]
  /** Sends SIGKILL to every process of the host, as in a power failure. This also removes the namespaces. */
  kill(): Promise<void>
}

export class HostNetwork {
  readonly options: HostNetworkOptions
  readonly hosts = new Map<string, Host>()
  #switch: { readonly pid: number } | undefined

  constructor(options: HostNetworkOptions) {
    this.options = options
  }

  get bridgeName(): string {
    return `${this.options.name}-br0`
  }

  /** The bridge's address on the hosts' network. */
  get gateway(): string {
    return `${this.options.prefix}.1`
  }

  /** Creates the bridge that connects the hosts. */
  async start(): Promise<void> {
    if (this.options.bridge === 'namespace') this.#switch = { pid: await this.#hold(['--net'], 'switch') }
    const ip = (...args: string[]): Promise<string> => this.#onSwitch(['ip', ...args])
    if (this.#switch !== undefined) await ip('link', 'set', 'lo', 'up')
    // Otherwise the bridge takes the address of one of its ports, and changes it when that port leaves.
    await ip('link', 'add', this.bridgeName, 'address', '02:00:00:00:00:01', 'type', 'bridge')
    await ip('address', 'add', `${this.gateway}/24`, 'dev', this.bridgeName)
    await ip('link', 'set', this.bridgeName, 'up')
    if (this.#switch !== undefined)
      await this.#onSwitch(['sh', '-c', 'echo 0 > /proc/sys/net/bridge/bridge-nf-call-iptables 2>/dev/null || true'])
  }

  /** Runs a command in the bridge's network namespace, as a client outside the hosts. */
  async runOutside(command: readonly string[]): Promise<string> {
    return this.#onSwitch(command)
  }

  /** Path of the bridge's network namespace. */
  get outsideNetns(): string {
    return `/proc/${this.#switch?.pid ?? 'self'}/ns/net`
  }

  /** Returns a command with the arguments that run it in the bridge's network namespace. */
  enterOutside(command: readonly string[]): readonly [string, ...string[]] {
    return this.#switch === undefined
      ? (command as [string, ...string[]])
      : ['nsenter', `--net=/proc/${this.#switch.pid}/ns/net`, '--', ...command]
  }

  async addHost(name: string, lastOctet: number): Promise<Host> {
    const stateDir = join(this.options.stateDir, name)
    mkdirSync(stateDir, { recursive: true })
    mkdirSync(this.options.sharedRunDir, { recursive: true })
    const cgroup = `/${this.options.name}/${name}`
    const pid = await this.#hold(['--net', '--uts', '--mount', '--propagation', 'private'], name, cgroup)
    const address = `${this.options.prefix}.${lastOctet}`
    const host = this.#host(name, address, pid, stateDir, cgroup)
    await this.#setUp(host)
    await this.#plug(host)
    this.hosts.set(name, host)
    return host
  }

  /** Starts a program outside all hosts. It outlives this process, and ends when the hosts are removed. */
  spawnOnMachine(command: readonly string[]): void {
    const cgroup = `/${this.options.name}/machine`
    createCgroup(cgroup)
    spawn('sh', ['-c', `${joinCgroup(cgroup)}; exec "$@"`, 'sh', ...command], {
      detached: true,
      stdio: 'ignore',
    }).unref()
  }

  /** Kills all processes of a host, which another process may have added. Its state directory stays. */
  async killHost(name: string, lastOctet: number): Promise<void> {
    await killCgroup(`/${this.options.name}/${name}`)
    // The kernel removes the interface of a deleted namespace with a delay. Delete it now, because the host may be
    // added again immediately.
    await this.#onSwitch(['ip', 'link', 'delete', `${this.options.name}-${lastOctet}`]).catch(() => undefined)
    this.hosts.delete(name)
  }

  /** Kills all processes of all hosts, and removes their resources. */
  async stop(): Promise<void> {
    await Promise.all([...this.hosts.values()].map((host) => host.kill()))
    this.hosts.clear()
    if (this.options.bridge === 'machine') await run('ip', ['link', 'delete', this.bridgeName]).catch(() => undefined)
    await removeLeftovers(this.options.name)
  }

  async #onSwitch(command: readonly string[]): Promise<string> {
    const [file, ...args] = this.enterOutside(command)
    return (await run(file, args)).stdout
  }

  /** Starts the process that keeps a host's namespaces open, in the host's cgroup. */
  async #hold(namespaces: readonly string[], name: string, cgroup = `/${this.options.name}/${name}`): Promise<number> {
    createCgroup(cgroup)
    // The shell joins the cgroup before it creates the namespaces, so that all processes of the host are in the cgroup.
    const child = spawn('sh', ['-c', `${joinCgroup(cgroup)}; exec unshare ${namespaces.join(' ')} -- sleep infinity`], {
      detached: true,
      stdio: 'ignore',
    })
    child.unref()
    const { pid } = child
    if (pid === undefined) throw internalError('host-holder', `cannot create the namespaces of host ${name}`)
    await until(`the namespaces of ${name}`, () => readFileSync(`/proc/${pid}/comm`, 'utf8').trim() === 'sleep')
    return pid
  }

  /** Gives the host its own hostname, /run, /etc/resolv.conf and /etc/hosts. The directory for sockets stays shared. */
  async #setUp(host: Host): Promise<void> {
    const etc = join(host.stateDir, 'etc')
    mkdirSync(etc, { recursive: true })
    writeFileSync(join(etc, 'hostname'), `${host.name}\n`)
    writeFileSync(join(etc, 'hosts'), `127.0.0.1 localhost\n${host.address} ${host.name}\n`)
    // No name server runs at this address. The timeout must be short, because the kernel limits how often it reports a
    // closed port.
    const unreachable = `nameserver ${this.gateway}\noptions timeout:1 attempts:1\n`
    const resolver =
      this.options.bridge === 'machine' && existsSync('/etc/resolv.conf')
        ? readFileSync('/etc/resolv.conf', 'utf8')
        : unreachable
    writeFileSync(join(etc, 'resolv.conf'), resolver)
    const shared = this.options.sharedRunDir
    const stage = join(host.stateDir, 'shared')
    mkdirSync(stage, { recursive: true })
    await host.run([
      'sh',
      '-ec',
      [
        `hostname ${host.name}`,
        `mount --bind ${shared} ${stage}`,
        'mount -t tmpfs -o mode=755 run /run',
        `mkdir -p ${shared}`,
        `mount --bind ${stage} ${shared}`,
        ...['hostname', 'hosts', 'resolv.conf'].map(
          (file) => `touch /etc/${file}; mount --bind ${etc}/${file} /etc/${file}`,
        ),
        'ip link set lo up',
      ].join('\n'),
    ])
  }

  /** Connects the host's eth0 to the bridge. */
  async #plug(host: Host): Promise<void> {
    const lastOctet = Number(host.address.split('.')[3])
    const port = `${this.options.name}-${lastOctet}`
    // A machine keeps its hardware address across a reboot. With a new one, its neighbours would send to the old one
    // until their ARP entries expire, which takes up to a minute.
    const mac = `02:00:00:00:01:${lastOctet.toString(16).padStart(2, '0')}`
    const peer = ['name', 'eth0', 'address', mac, 'netns', String(host.pid)]
    await this.#onSwitch(['ip', 'link', 'add', port, 'type', 'veth', 'peer', ...peer])
    await this.#onSwitch(['ip', 'link', 'set', port, 'master', this.bridgeName, 'up'])
    await host.run(['ip', 'address', 'add', `${host.address}/24`, 'dev', 'eth0'])
    await host.run(['ip', 'link', 'set', 'eth0', 'up'])
    await host.run(['ip', 'route', 'add', 'default', 'via', this.gateway])
  }

  #host(name: string, address: string, pid: number, stateDir: string, cgroup: string): Host {
    const port = `${this.options.name}-${address.split('.')[3] ?? ''}`
    const enter = (command: readonly string[]): readonly [string, ...string[]] => [
      'nsenter',
      '--target',
      String(pid),
      '--net',
      '--uts',
      '--mount',
      '--',
      ...command,
    ]
    return {
      name,
      address,
      pid,
      stateDir,
      cgroup,
      enter,
      run: async (command) => {
        const [file, ...args] = enter(command)
        return (await run(file, args, { maxBuffer: 64 * 1024 * 1024 })).stdout
      },
      spawn: (command, options = {}) => {
        const script = `${joinCgroup(cgroup)}; exec ${enter(command).map(quoteWord).join(' ')}${options.logFile === undefined ? '' : ` >>${quoteWord(options.logFile)} 2>&1`}`
        return spawn('sh', ['-c', script], { detached: true, stdio: 'ignore', env: options.env ?? process.env })
      },
      setLink: async (up) => {
        await this.#onSwitch(['ip', 'link', 'set', port, up ? 'up' : 'down'])
      },
      pids: () => pidsOfCgroup(cgroup),
      kill: () => this.killHost(name, Number(address.split('.')[3])),
    }
  }
}

/** Returns the cgroup hierarchies that can list a host's processes: the one of version 2, or several of version 1. */
function hierarchies(): readonly string[] {
  if (existsSync(`${CGROUP_ROOT}/cgroup.controllers`)) return [CGROUP_ROOT]
  return ['pids', 'systemd', 'memory', 'cpu'].map((name) => `${CGROUP_ROOT}/${name}`).filter((path) => existsSync(path))
}

function everyHierarchy(): readonly string[] {
  return existsSync(`${CGROUP_ROOT}/cgroup.controllers`)
    ? [CGROUP_ROOT]
    : readdirSync(CGROUP_ROOT).map((entry) => join(CGROUP_ROOT, entry))
}

/** Returns a file's text, or '' when its process has exited. */
function readOrEmpty(path: string): string {
  try {
    return readFileSync(path, 'utf8')
  } catch {
    return ''
  }
}

function countingHierarchy(): string {
  const [first] = hierarchies()
  if (first === undefined) throw internalError('no-cgroups', `no cgroup hierarchy is mounted at ${CGROUP_ROOT}`)
  return first
}

/**
 * Returns the directory of the cgroup for a host's own processes. In version 2, a cgroup that has processes cannot pass
 * controllers on to the containers below it.
 */
function processesDirectory(cgroup: string): string {
  const hierarchy = countingHierarchy()
  return join(hierarchy, cgroup, hierarchy === CGROUP_ROOT ? 'processes' : '')
}

function createCgroup(cgroup: string): void {
  mkdirSync(processesDirectory(cgroup), { recursive: true })
}

function joinCgroup(cgroup: string): string {
  return `echo 0 > ${processesDirectory(cgroup)}/cgroup.procs`
}

function directoriesBelow(directory: string): readonly string[] {
  // A container's cgroup can be removed at any moment.
  const entries = unlessErrno(['ENOENT', 'ENOTDIR'], () => readdirSync(directory, { withFileTypes: true }))
  if (entries === undefined) return []
  const children = entries.filter((entry) => entry.isDirectory())
  return [...children.flatMap((entry) => directoriesBelow(join(directory, entry.name))), directory]
}

function pidsOfCgroup(cgroup: string): readonly number[] {
  return directoriesBelow(`${countingHierarchy()}${cgroup}`).flatMap((directory) => {
    try {
      return readFileSync(join(directory, 'cgroup.procs'), 'utf8').split('\n').filter(Boolean).map(Number)
    } catch {
      // The cgroup was removed in the meantime.
      return []
    }
  })
}

/**
 * Returns the pids in a cgroup and all their descendants. With `docker run --cgroup-parent`, a container is in another
 * cgroup, but its conmon is in this one.
 */
function pidsWithDescendants(cgroup: string): readonly number[] {
  const family = new Set(pidsOfCgroup(cgroup))
  if (family.size === 0) return []
  const parents = readdirSync('/proc').flatMap((name) => {
    const parent = /^\d+$/.test(name) ? /^PPid:\t(\d+)$/m.exec(readOrEmpty(`/proc/${name}/status`))?.[1] : undefined
    return parent === undefined ? [] : [[Number(name), Number(parent)] as const]
  })
  for (let before = -1; before < family.size;) {
    before = family.size
    for (const [pid, parent] of parents) if (family.has(parent)) family.add(pid)
  }
  return [...family]
}

/** Returns the cgroups of a container that is outside the host's cgroup, in each hierarchy. */
function ownCgroups(pid: number, host: string): readonly string[] {
  const paths = readOrEmpty(`/proc/${pid}/cgroup`)
    .split('\n')
    .flatMap((line) => /^\d+:[^:]*:(.*\/[0-9a-f]{64})(?:\/|$)/.exec(line)?.[1] ?? [])
  return paths
    .filter((path) => !path.startsWith(`${host}/`))
    .flatMap((path) => everyHierarchy().map((root) => join(root, path)))
}

async function killCgroup(cgroup: string): Promise<void> {
  const elsewhere = new Set<string>()
  await until(`the processes of ${cgroup} to end`, () => {
    const pids = pidsWithDescendants(cgroup)
    for (const pid of pids) for (const directory of ownCgroups(pid, cgroup)) elsewhere.add(directory)
    for (const pid of pids) {
      try {
        process.kill(pid, 'SIGKILL')
      } catch {
        // The process has already ended.
      }
    }
    thaw(cgroup)
    return pids.length === 0
  })
  await until(`the cgroups of containers of ${cgroup} to be removed`, () =>
    [...elsewhere].flatMap(directoriesBelow).every(removeDirectory),
  )
}

/** In cgroup version 1, SIGKILL kills a frozen process only when it is thawed. */
function thaw(cgroup: string): void {
  for (const directory of directoriesBelow(`${CGROUP_ROOT}/freezer${cgroup}`)) {
    try {
      writeFileSync(join(directory, 'freezer.state'), 'THAWED')
    } catch {
      // The cgroup has been removed.
    }
  }
}

/** Removes what an earlier network with this name has left: processes, the bridge, and cgroups. */
export async function removeLeftovers(name: string): Promise<void> {
  await killCgroup(`/${name}`)
  await removeLinks(name)
  await until(`the cgroups of ${name} to be removed`, () =>
    everyHierarchy()
      .flatMap((root) => directoriesBelow(join(root, name)))
      .every(removeDirectory),
  )
}

/**
 * Deletes the bridge and the machine's side of the hosts' links. After a namespace is gone, the kernel removes its
 * links only with a delay.
 */
async function removeLinks(name: string): Promise<void> {
  const { stdout } = await run('ip', ['-json', 'link', 'show'])
  const links = (JSON.parse(stdout) as readonly { readonly ifname: string }[]).filter(({ ifname }) =>
    ifname.startsWith(`${name}-`),
  )
  await Promise.all(links.map(async ({ ifname }) => run('ip', ['link', 'delete', ifname]).catch(() => undefined)))
}

function removeDirectory(directory: string): boolean {
  try {
    rmdirSync(directory)
    return true
  } catch {
    // The last process of the cgroup is still ending.
    return !existsSync(directory)
  }
}

/**
 * Waits for a condition. Checks it every 5 ms, because the kernel does not report when a namespace or a cgroup appears
 * or disappears.
 */
async function until(what: string, condition: () => boolean): Promise<void> {
  const deadline = performance.now() + KILL_DEADLINE_MS
  for (;;) {
    try {
      if (condition()) return
    } catch {
      // Does not exist yet.
    }
    if (performance.now() > deadline)
      throw deadlineExceeded('hosts', `timed out after ${KILL_DEADLINE_MS} ms waiting for ${what}`)
    await delay(5)
  }
}
