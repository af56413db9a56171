/** What a user and a machine do, once with Compose on dockerd and once with Essaim. */
import assert from 'node:assert/strict'
import { existsSync, mkdirSync, writeFileSync } from 'node:fs'
import { basename, join } from 'node:path'
import type { Host } from '../../../deploy/hosts/index.ts'
import type { NodeObject, TaskObject } from '../../../src/cli/swarm-types.ts'
import { eventually, PRODUCT, runCommand, type CommandResult, type TestCluster, type TestHost } from '../cluster.ts'
import { COMPOSE } from '../docker-compose.ts'
import { startDockerd } from '../docker-hosts.ts'
import { essaim } from '../volumes.ts'
import type { Project, StopStep } from './generate.ts'
import { REGISTRY } from './internet.ts'
import { BROKEN_SERVICE, type KillMoment } from './mishaps.ts'

type Verb = StopStep['kind'] | 'start'

/** How a container has ended, as the state of its task. */
export type Ending = 'complete' | 'failed'

export interface Side {
  readonly name: 'compose' | 'essaim'
  /** The user's home directory. */
  readonly home: string
  /** Where visitors find the published ports. */
  readonly address: string
  /**
   * Deploys a project's directory, and waits for its one-shot services.
   * @param fails the project has a broken service. Essaim must report that, although Compose does not
   * @returns the questions that it has answered: `--untracked`, or the text of any other
   */
  deploy(project: Project, directory: string, fails?: boolean): Promise<readonly string[]>
  /** Runs `up`, and kills it while it works. Returns the questions, as `deploy` does. */
  killUp(project: Project, directory: string, moment: KillMoment): Promise<readonly string[]>
  /**
   * Deploys a file with a mistake, until that fails or is interrupted. Then writes `early` to a file of a named volume.
   * @returns the servers that have the file
   */
  deployMistake(project: Project, directory: string, file: string): Promise<readonly string[]>
  down(directory: string): Promise<void>
  remove(project: Project, directory: string): Promise<void>
  /** Runs a command on the whole project, or on the container of its first server. */
  command(project: Project, directory: string, verb: Verb, target: StopStep['target']): Promise<void>
  /** Does what the user has to do to get servers back that have stopped unexpectedly. */
  recover(project: Project, servers: readonly string[], ending: Ending): Promise<void>
  /** Waits until a service has exited with 0, or a seed with any status. */
  waitForExit(project: Project, service: string): Promise<void>
  /** Cuts the power of all machines, and starts them again. */
  reboot(): Promise<void>
  /** Moves the tasks to another node, as far as they can move. */
  drain(projects: readonly Project[]): Promise<void>
}

const ESSAIM = join(PRODUCT, 'bin/essaim')
const COMPOSE_OCTET = 21
const DEPLOYMENT_TIMEOUT_MS = 400_000

function runIn(directory: string, command: readonly string[], env: NodeJS.ProcessEnv): Promise<CommandResult> {
  return runCommand('env', ['--chdir', directory, ...command], { env, timeoutMs: DEPLOYMENT_TIMEOUT_MS })
}

/** Wraps a command, so that it gets SIGKILL when it prints `text`. The status is then 0, and otherwise its own. */
function killAt(text: string, command: readonly string[]): readonly string[] {
  const script = `log=$(mktemp); trap 'cat $log >&2; rm $log' EXIT
    "$@" </dev/null >>$log 2>&1 &
    until grep -q "$0" $log; do kill -0 $! 2>/dev/null || { wait $!; exit; }; sleep 0.1; done
    kill -9 $! 2>/dev/null; exit 0`
  return ['bash', '-c', script, text, ...command]
}

function assertSuccess({ status, stdout, stderr }: CommandResult): void {
  assert.equal(status, 0, `${stdout}${stderr}`)
}

/** Gives a host its own /mnt, which survives a reboot. */
async function mountOwnDisk(host: Host): Promise<void> {
  const disk = join(host.stateDir, 'mnt')
  mkdirSync(disk, { recursive: true })
  writeFileSync(join(disk, 'from-host'), 'host')
  await host.run(['mount', '--bind', disk, '/mnt'])
}

export class ComposeSide implements Side {
  readonly name = 'compose'
  readonly #cluster: TestCluster
  #engine!: TestHost

  constructor(cluster: TestCluster) {
    this.#cluster = cluster
  }

  get home(): string {
    return join(this.#engine.host.stateDir, 'home')
  }

  get address(): string {
    return this.#engine.address
  }

  async start(): Promise<void> {
    const host = await this.#cluster.network.addHost('compose', COMPOSE_OCTET)
    await mountOwnDisk(host)
    this.#engine = await startDockerd(this.#cluster, host, { 'insecure-registries': [`http://${REGISTRY}`] })
  }

  async deploy(project: Project, directory: string): Promise<readonly string[]> {
    await this.#compose(directory, 'up', '--detach', '--build', '--remove-orphans')
    for (const name of project.oneShots) await this.#call(`${project.name}-${name}-1`, 'wait')
    return []
  }

  /** Compose has no watch. It prints this text between the creation of the containers and their start. */
  async killUp(_project: Project, directory: string): Promise<readonly string[]> {
    assertSuccess(await runIn(directory, killAt('Attaching to', [COMPOSE, 'up', '--build']), this.#environment))
    return []
  }

  /** Compose stands for a fresh machine. */
  async deployMistake(): Promise<readonly string[]> {
    return []
  }

  down(directory: string): Promise<void> {
    return this.#compose(directory, 'down')
  }

  remove(_project: Project, directory: string): Promise<void> {
    return this.down(directory)
  }

  async command(project: Project, directory: string, verb: Verb, target: StopStep['target']): Promise<void> {
    const [{ name, containerName = `${project.name}-${name}-1` }] = project.servers
    if (target === 'container') await this.#engine.docker(verb, containerName)
    else await this.#compose(directory, verb)
    for (const oneShot of project.oneShots) await this.#call(`${project.name}-${oneShot}-1`, 'wait')
  }

  /** Without `restart`, a container stays stopped. `compose start` would also run the migration. */
  async recover(project: Project, servers: readonly string[]): Promise<void> {
    for (const { name, restart, containerName } of project.servers) {
      if ((restart ?? 'no') !== 'no' || !servers.includes(name)) continue
      const container = containerName ?? `${project.name}-${name}-1`
      await this.#call(container, 'wait')
      await this.#call(container, 'start')
    }
  }

  waitForExit({ name, servers }: Project, service: string): Promise<void> {
    return this.#call(servers.find((each) => each.name === service)?.containerName ?? `${name}-${service}-1`, 'wait')
  }

  async reboot(): Promise<void> {
    await this.#engine.host.kill()
    await this.start()
  }

  async drain(): Promise<void> {
    // Compose has only one machine.
  }

  async #call(container: string, action: 'wait' | 'start'): Promise<void> {
    const { status, body } = await this.#engine.api('POST', `/containers/${container}/${action}`)
    assert.ok(status < 300, JSON.stringify(body))
  }

  get #environment(): NodeJS.ProcessEnv {
    return { HOME: this.home, DOCKER_HOST: `unix://${this.#engine.socket}` }
  }

  async #compose(directory: string, ...args: readonly string[]): Promise<void> {
    assertSuccess(await runIn(directory, [COMPOSE, ...args], this.#environment))
  }
}

/** With `restart: "no"`, a drain starts only a server again, which here is the one with the published port. */
const listEndedByDrain = ({ servers }: Project): readonly string[] =>
  servers.slice(1).flatMap(({ name, restart }) => (restart === 'no' ? name : []))

/** Returns whether a drain has failed only because of the services that it must not start again. */
function namesOnlyEndedByDrain(stderr: string, projects: readonly Project[]): boolean {
  const expected = projects.flatMap((project) =>
    listEndedByDrain(project).map((name) => `${project.name}_${name} (nothing replaces its task)`),
  )
  const named = /these do not run again: (.+); see /.exec(stderr)?.[1]?.split(', ')
  return named?.every((each) => expected.includes(each)) ?? false
}

export class EssaimSide implements Side {
  readonly name = 'essaim'
  readonly #cluster: TestCluster
  readonly #manager: TestHost
  readonly #worker: TestHost
  #drains = 0

  /** @param cluster has two hosts, and no swarm yet */
  constructor(cluster: TestCluster) {
    this.#cluster = cluster
    this.#manager = cluster.host('m1')
    this.#worker = cluster.host('w1')
  }

  get home(): string {
    return join(this.#cluster.network.options.stateDir, 'home')
  }

  get address(): string {
    return this.#manager.address
  }

  async start(): Promise<void> {
    for (const { host } of this.#cluster.hosts) await mountOwnDisk(host)
    await this.#manager.docker('swarm', 'init', '--advertise-addr', this.address)
  }

  async deploy(project: Project, directory: string, fails = false): Promise<readonly string[]> {
    const command = [ESSAIM, 'stack', 'deploy', '--prune', project.name]
    const { result, questions } = await this.#runAndAnswer(project, directory, command)
    if (fails) assert.match(result.stderr, new RegExp(`Release \\d+ of \\w+ has failed: .*_${BROKEN_SERVICE}`))
    else assertSuccess(result)
    for (const name of project.oneShots) await this.waitForExit(project, name)
    return questions
  }

  async killUp(project: Project, directory: string, moment: KillMoment): Promise<readonly string[]> {
    const text = moment === 'start' ? '^Release [0-9]* of' : '^Watch the new tasks'
    const command = killAt(text, [ESSAIM, 'compose', 'up', '--detach'])
    const { result, questions } = await this.#runAndAnswer(project, directory, command)
    assertSuccess(result)
    return questions
  }

  async deployMistake(project: Project, directory: string, file: string): Promise<readonly string[]> {
    const { name, servers, correction } = project
    if (correction?.isInterrupted === true) {
      await this.killUp(project, directory, 'start')
      const hasMetMistake = ({ Status }: TaskObject): boolean => Boolean(Status.Err) || Status.State === 'starting'
      await eventually(
        `the mistake of ${name}`,
        async () => (await this.#listTasks(`${name}_web`)).some(hasMetMistake),
        DEPLOYMENT_TIMEOUT_MS,
      )
    } else {
      const { result } = await this.#runAndAnswer(project, directory, [ESSAIM, 'compose', 'up', '--detach'])
      assert.match(result.stderr, /Release \d+ of \w+ has failed/)
    }
    // The first server may not run, so the file is written on the node.
    const withData: string[] = []
    for (const server of servers.filter(({ storage }) => storage.includes('named volume'))) {
      const { status, body } = await this.#manager.api('GET', `/volumes/${name}_${server.name}-data`)
      const { Mountpoint: path = '' } = body as { Mountpoint?: string }
      // A volume that is not empty would not get the files of the image.
      if (status !== 200 || !existsSync(join(path, 'from-image'))) continue
      writeFileSync(join(path, basename(file)), 'early')
      withData.push(server.name)
    }
    return withData
  }

  /** Repeats a command with the flags that its refusals offer. */
  async #runAndAnswer(project: Project, directory: string, words: readonly string[]) {
    const command = [...words]
    const questions: string[] = []
    for (;;) {
      const result = await runIn(directory, command, this.#environment)
      const isRefused = result.status !== 0 && !result.stdout.includes('Release ')
      const answer = isRefused ? findAnswer(project, result.stderr) : undefined
      if (answer === undefined || command.join(' ').includes(answer.join(' '))) return { result, questions }
      questions.push(answer[0] === '--untracked' ? answer[0] : result.stderr)
      command.push(...answer)
    }
  }

  get #environment(): NodeJS.ProcessEnv {
    return { HOME: this.home, DOCKER_HOST: `unix://${this.#manager.socket}` }
  }

  async down(directory: string): Promise<void> {
    assertSuccess(await runIn(directory, [ESSAIM, 'compose', 'down'], this.#environment))
  }

  async remove(project: Project): Promise<void> {
    await essaim(this.#manager, 'stack', 'rm', '--detach=false', project.name)
  }

  async command(project: Project, _directory: string, verb: Verb, target: StopStep['target']): Promise<void> {
    const { name, servers, oneShots } = project
    if (target === 'container') await this.#manager.docker(verb, `${name}_${servers[0].name}.1`)
    else await essaim(this.#manager, 'stack', verb, name)
    for (const oneShot of oneShots) await this.waitForExit(project, oneShot)
  }

  waitForExit({ name }: Project, service: string): Promise<void> {
    return this.#waitUntilIdle(`${name}_${service}`, service === 'seed' ? 'failed' : 'complete')
  }

  /** `restart: "no"` keeps a server down. So does an exit with 0, if it has neither a policy nor a published port. */
  async recover(project: Project, servers: readonly string[], ending: Ending): Promise<void> {
    for (const { name, restart } of project.servers) {
      const hasPort = name === project.servers[0].name
      const staysDown = restart === 'no' || (ending === 'complete' && restart === undefined && !hasPort)
      if (!staysDown || !servers.includes(name)) continue
      const service = `${project.name}_${name}`
      await this.#waitUntilIdle(service, ending)
      await this.#manager.docker('start', `${service}.1`)
    }
  }

  async reboot(): Promise<void> {
    const { hosts } = this.#cluster
    await Promise.all(hosts.map(({ host }) => host.kill()))
    await Promise.all(hosts.map((each) => this.#cluster.startAgain(each, () => mountOwnDisk(each.host))))
    await this.#waitForNodes(this.#drains === 0 ? 1 : 2)
  }

  async drain(projects: readonly Project[]): Promise<void> {
    if (this.#drains === 0) await this.#addWorker()
    const { name } = this.#drains % 2 === 0 ? this.#manager : this.#worker
    this.#drains += 1
    const env = { DOCKER_HOST: `unix://${this.#manager.socket}` }
    const result = await runIn('/', [ESSAIM, 'node', 'drain', name], env)
    const isTied = projects.some(({ servers }) => servers.some(({ storage }) => storage.includes('host directory')))
    const waitsForNode = isTied && result.stderr.includes('wait until it is active again')
    if (!waitsForNode && !namesOnlyEndedByDrain(result.stderr, projects)) assertSuccess(result)
    await this.#manager.docker('node', 'update', '--availability', 'active', name)
    for (const project of projects) {
      const ended = listEndedByDrain(project)
      if (ended.length > 0) await essaim(this.#manager, 'stack', 'start', '--no-deps', project.name, ...ended)
    }
  }

  async #listTasks(service: string): Promise<readonly TaskObject[]> {
    const filters = encodeURIComponent(JSON.stringify({ service: [service] }))
    return (await this.#manager.api('GET', `/tasks?filters=${filters}`)).body as readonly TaskObject[]
  }

  async #waitUntilIdle(service: string, end: Ending = 'complete'): Promise<void> {
    await eventually(`the end of ${service}`, async () => {
      const tasks = await this.#listTasks(service)
      return tasks.every(({ Status }) => [end, 'complete', 'shutdown'].includes(Status.State))
    })
  }

  async #addWorker(): Promise<void> {
    const token = await this.#manager.docker('swarm', 'join-token', '--quiet', 'worker')
    await this.#cluster.join(this.#worker, this.#manager, token)
    await this.#waitForNodes(2)
  }

  async #waitForNodes(count: number): Promise<void> {
    await eventually(`${count} ready nodes`, async () => {
      const nodes = (await this.#manager.api('GET', '/nodes')).body as readonly NodeObject[]
      return nodes.filter(({ Status }) => Status.State === 'ready').length === count
    })
  }
}

/** Returns the flag that a refusal offers as an answer. */
function findAnswer({ untracked }: Project, refusal: string): readonly string[] | undefined {
  if (refusal.includes('has a newer version')) return ['--resolve-image', 'changed']
  const token = /--confirm [0-9a-f]{24}\b/.exec(refusal)?.[0].split(' ')
  return token ?? (refusal.includes('--untracked') ? ['--untracked', untracked] : undefined)
}
