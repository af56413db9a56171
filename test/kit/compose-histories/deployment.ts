/** One project on one side: carries out its steps, and reports what its user sees afterwards. */
import assert from 'node:assert/strict'
import { setTimeout as delay } from 'node:timers/promises'
import { eventually, type TestCluster } from '../cluster.ts'
import { Checkout, listPaths } from './checkout.ts'
import { DEVICE_PATH, SUBNET_PATTERN } from './corrections.ts'
import { hasData, STORAGE_PATHS, LAYER_PATH, WORKER, type Project, type Server, type Step } from './generate.ts'
import type { StopStep, WorkerExit } from './generate.ts'
import type { Internet } from './internet.ts'
import type { Mishap } from './mishaps.ts'
import type { Ending, Side } from './sides.ts'

/**
 * What a user sees of one service, such as `variable: 'hello-3'` or `'/srv/named/written-1': 'web'`. `restarted` and
 * `runs` describe the last step.
 */
export type Facts = Readonly<Record<string, string>>
/** The facts of each service. Those about the whole project are under its name. */
export type View = Readonly<Record<string, Facts>>

const SETTLE_TIMEOUT_MS = 180_000
/** Longer than a cluster would need to restart or replace a container. */
const STOPPED_MS = 4_000

/** Is written between a mistake and its correction. */
const EARLY_FILE = `${STORAGE_PATHS['named volume']}/early`

const quote = (text: string): string => `'${text.replaceAll("'", `'\\''`)}'`
const listAllPaths = ({ storage }: Server): readonly string[] => [LAYER_PATH, ...storage.flatMap(listPaths)]

export class Deployment {
  readonly #project: Project
  readonly #side: Side
  readonly #cluster: TestCluster
  readonly #internet: Internet
  readonly #checkout: Checkout
  /** A random id of each server's last start. */
  readonly #starts = new Map<string, string>()
  readonly #hostnames = new Map<string, string>()
  readonly #addresses = new Map<string, string>()
  readonly #runs = new Map<string, number>()
  #questions: readonly string[] = []
  #writes = 0

  constructor(project: Project, side: Side, cluster: TestCluster, internet: Internet) {
    this.#project = project
    this.#side = side
    this.#cluster = cluster
    this.#internet = internet
    this.#checkout = new Checkout(side.home, project, side.name)
  }

  /** The caller has already moved the tags, or rebooted or drained the machines. */
  async carryOut(step: Step): Promise<void> {
    const project = this.#project
    const { directory } = this.#checkout
    this.#questions = []
    switch (step.kind) {
      case 'first deployment':
        await this.#checkout.create(step.fails === true)
        return project.correction === undefined ? this.#deploy(directory, step) : this.#deployAfterMistake()
      case 'edit':
        await this.#checkout.edit(step.what)
        // With Compose, production is a checkout, into which the colleague's commits are pulled.
        return this.#deploy(
          step.isFromFreshClone && this.#side.name === 'essaim' ? await this.#checkout.clone(step.what) : directory,
          step,
        )
      case 'redeployment':
        await (step.after === 'down' ? this.#side.down(directory) : this.#remove())
        return this.#deploy(directory, step)
      case 'crash':
        // The delay lets the response leave first.
        await this.#run(step.server, '(sleep 0.2; kill -9 $(cat /dev/shm/server)) >/dev/null 2>&1 &')
        return this.#recover([step.server])
      case 'stop':
      case 'kill':
      case 'restart':
        return this.#stopAndStart(step)
      case 'clean exit':
        await this.#run(step.server, '(sleep 0.2; kill 1) >/dev/null 2>&1 &')
        return this.#recover([step.server], 'complete')
      case 'worker exit':
        return this.#endAndStartWorker(step)
      case 'failed checks':
        return this.#failChecks(step.server)
      case 'unhealthy dependency':
        return this.#restartWithUnhealthy(step.server)
      case 'reboot':
        return this.#recover(project.servers.map(({ name }) => name))
      case 'drain':
        return
    }
  }

  /** Waits until all servers respond. Each first writes a new file into each of its directories. */
  async look(): Promise<View> {
    await this.#writeFiles()
    const view: Record<string, Facts> = { [this.#project.name]: { questions: this.#questions.join('\n') } }
    for (const server of this.#project.servers) {
      const { start = '', ...facts } = await this.#waitFor(server.name, () => this.#readFacts(server))
      const identity = await this.#readIdentity(server)
      view[server.name] = { ...facts, ...identity, restarted: String(start !== this.#starts.get(server.name)) }
      this.#starts.set(server.name, start)
    }
    for (const name of this.#project.oneShots) {
      const runs = this.#internet.countRuns(this.#checkout.toRunKey(name))
      view[name] = { runs: String(runs - (this.#runs.get(name) ?? 0)) }
      this.#runs.set(name, runs)
    }
    return view
  }

  async #deploy(directory = this.#checkout.directory, { fails, killedAt }: Mishap = {}): Promise<void> {
    const earlier = killedAt === undefined ? [] : await this.#side.killUp(this.#project, directory, killedAt)
    const questions = await this.#side.deploy(this.#project, directory, fails)
    this.#questions = [...new Set([...earlier, ...questions])]
  }

  async #deployAfterMistake(): Promise<void> {
    const project = this.#project
    await this.#checkout.writeVersion('wrong')
    const withData = await this.#side.deployMistake(project, this.#checkout.directory, EARLY_FILE)
    await this.#checkout.writeVersion('right')
    await this.#deploy()
    for (const server of withData) {
      const output = await this.#waitFor(server, () => this.#run(server, `cat ${EARLY_FILE}; rm ${EARLY_FILE}`))
      assert.equal(output, 'early', `the data of ${server}`)
    }
  }

  /** A removed stack forgets that its seed has finished, and would retry it as any new service that crashes. */
  async #remove(): Promise<void> {
    await this.#side.remove(this.#project, this.#checkout.directory)
    this.#addresses.clear()
    this.#internet.emptyDatabase(this.#checkout.toRunKey('seed'))
  }

  async #stopAndStart(step: StopStep): Promise<void> {
    const { directory } = this.#checkout
    await this.#side.command(this.#project, directory, step.kind, step.target)
    if (step.kind === 'restart') return
    await delay(STOPPED_MS)
    await assert.rejects(
      this.#run(this.#project.servers[0].name, 'true'),
      `a stopped server responds with ${this.#side.name}`,
    )
    if (step.end === 'deployment') await this.#deploy()
    else await this.#side.command(this.#project, directory, 'start', step.target)
  }

  async #endAndStartWorker({ end }: WorkerExit): Promise<void> {
    await this.#run(WORKER, '(sleep 0.2; kill 1) >/dev/null 2>&1 &')
    await this.#side.waitForExit(this.#project, WORKER)
    await delay(STOPPED_MS)
    await assert.rejects(this.#run(WORKER, 'true'), `an ended worker responds with ${this.#side.name}`)
    if (end === 'deployment') await this.#deploy()
    else await this.#side.command(this.#project, this.#checkout.directory, end, 'project')
  }

  async #recover(servers: readonly string[], ending: Ending = 'failed'): Promise<void> {
    await this.#side.recover(this.#project, servers, ending)
    for (const name of servers)
      await this.#waitFor(name, async () => (await this.#run(name, 'cat /dev/shm/start')) !== this.#starts.get(name))
  }

  /** The server must stay reachable while it is unhealthy. A restart would empty /dev/shm, and so lose the count. */
  async #failChecks(server: string): Promise<void> {
    await this.#run(server, ': >/dev/shm/checks; : >/dev/shm/sick')
    await this.#waitForChecks(server, 'failed\nfailed')
    await this.#heal(server, '/dev/shm/sick')
  }

  /** Requests reach the dependency through the first server, so that must run again although the checks still fail. */
  async #restartWithUnhealthy(server: string): Promise<void> {
    await this.#run(server, `: >${LAYER_PATH}/sick`)
    await this.#side.command(this.#project, this.#checkout.directory, 'restart', 'project')
    await this.#waitForChecks(server, 'failed')
    await this.#heal(server, `${LAYER_PATH}/sick`)
  }

  /** Waits for a passed check, because the next `up` would fail on an unhealthy dependency. */
  async #heal(server: string, file: string): Promise<void> {
    await this.#run(server, `busybox rm ${file}`)
    await this.#waitForChecks(server, 'passed')
  }

  /** @param results the lines of the last checks since the server's start */
  async #waitForChecks(server: string, results: string): Promise<void> {
    await this.#waitFor(server, async () => (await this.#run(server, 'cat /dev/shm/checks')).endsWith(results))
  }

  /** A write that fails shows as a missing file. */
  async #writeFiles(): Promise<void> {
    this.#writes += 1
    for (const server of this.#project.servers) {
      const name = `written-${this.#writes}-by-${server.name}`
      const script = `for path in ${listAllPaths(server).join(' ')}; do echo data >$path/${name}; done`
      await this.#waitFor(server.name, () => this.#run(server.name, script))
    }
  }

  /** Docker gives a container any free address, so addresses are not compared. Essaim must keep its own promise. */
  async #readIdentity(server: Server): Promise<Facts> {
    const { name } = server
    const own = await this.#waitFor(name, () => this.#run(name, 'busybox hostname; busybox hostname -i'))
    const [hostname = '', address = ''] = own.split(/\s+/)
    const lastHostname = this.#hostnames.get(name) ?? hostname
    if (this.#side.name === 'essaim' && hasData(server))
      assert.deepEqual([hostname, address], [lastHostname, this.#addresses.get(name) ?? address], `identity of ${name}`)
    this.#hostnames.set(name, hostname)
    this.#addresses.set(name, address)
    const client = this.#project.servers.find((other) => other !== server) ?? server
    const answer = await this.#waitFor(client.name, () => this.#run(client.name, `busybox nslookup -type=a ${name}.`))
    return {
      'new hostname': String(hostname !== lastHostname),
      'name is its address': String(answer.split(/\s+/).includes(address)),
    }
  }

  async #readFacts(server: Server): Promise<Facts> {
    const { name: project, servers } = this.#project
    const names = servers.flatMap(({ name, containerName }) => [name, containerName ?? `${project}-${name}-1`])
    const script = [
      'set -e',
      'echo "start=$(cat /dev/shm/start)"',
      'echo "variable=$GREETING"',
      'echo "image=$IMAGE_VERSION"',
      'echo "code=$(cat /code 2>/dev/null)"',
      'echo "user=$(id -u)"',
      `echo "device=$(cat ${DEVICE_PATH}/from-host 2>/dev/null)"`,
      `echo "subnet=$(busybox ip -o address | grep -o '${SUBNET_PATTERN}' | head -n 1)"`,
      `for file in $(find ${listAllPaths(server).join(' ')} -name .essaim -prune -o -type f -print); do echo "$file=$(cat $file)"; done`,
      ...names.flatMap((name) => [`reply=$(${toRequest(name, 'echo $SERVICE')})`, `echo "name ${name}=$reply"`]),
      'echo complete=yes',
    ]
    const output = await this.#run(server.name, script.join('\n'))
    const { complete, ...facts } = Object.fromEntries(output.split('\n').map((line) => line.split('='))) as Facts
    assert.equal(complete, 'yes', output)
    return facts
  }

  #waitFor<T>(server: string, attempt: () => Promise<T | false>): Promise<T> {
    return eventually(`${this.#project.name}_${server} with ${this.#side.name}`, attempt, SETTLE_TIMEOUT_MS)
  }

  /** Runs a script in a server, through the published port. Rejects unless the script has run to its end. */
  async #run(server: string, script: string): Promise<string> {
    const marked = `${script}\necho; echo end`
    const body = server === this.#project.servers[0].name ? marked : toRequest(server, marked)
    const url = `http://${this.#side.address}:${this.#project.port}/cgi-bin/run`
    const output = await this.#cluster.curl(url, '--max-time', '20', '--header', 'Expect:', '--data-binary', body)
    assert.ok(output.endsWith('end'), `with ${this.#side.name}: ${output}`)
    return output.slice(0, -'end'.length).trim()
  }
}

const toRequest = (host: string, script: string): string =>
  `wget -q -O - --post-data ${quote(script)} http://${host}:8080/cgi-bin/run`
