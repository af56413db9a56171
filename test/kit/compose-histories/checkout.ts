/** The files of a generated project, in a git repository. Each side has its own, because Compose writes into it. */
import { chmodSync, mkdirSync, rmSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import assert from 'node:assert/strict'
import { stringify } from 'yaml'
import { runCommand } from '../cluster.ts'
import { DEVICE_PATH, findVariant } from './corrections.ts'
import {
  STORAGE_PATHS,
  type Edit,
  type OneShot,
  type Project,
  type Server,
  type Storage,
  isCheckedOften,
} from './generate.ts'
import { UNTRACKED_FILE } from './generate.ts'
import { REGISTRY, REPOSITORY, toRunUrl, type ImageSettings } from './internet.ts'
import { BROKEN_SERVICE } from './mishaps.ts'

/** The entries of `volumes` for each kind of storage. */
const MOUNTS: Readonly<Record<Storage, (path: string, server: string, project: string) => readonly string[]>> = {
  'named volume': (path, server) => [`${server}-data:${path}`],
  'shared volume': (path) => [`shared:${path}`],
  'anonymous volume': (path) => [path],
  'volume of the image': () => [],
  'scratch volume': (path) => [path],
  'missing directory': (path, server) => [`./data/${server}:${path}`],
  'nested directory': (path, server) => [`./nest/${server}:${path}`, `./nest/${server}/inner:${path}-inner`],
  'untracked directory': (path, server) => [`./uploads/${server}:${path}`],
  'tracked directory': (path, server) => [`./config/${server}:${path}`],
  'read-only directory': (path) => [`./static:${path}:ro`],
  'home directory': (path, server, project) => [`~/${project}/${server}:${path}`],
  'host directory': (path, server, project) => [`/mnt/${project}/${server}:${path}`],
}

/** Leaves out what containers have written, as a developer would. */
const COMMIT =
  "git add -- . ':!*written-*' && git -c user.name=Dev -c user.email=dev@example.org commit --allow-empty -qm Edit"

/** Returns the paths at which a server sees a kind of storage. */
export function listPaths(storage: Storage): readonly string[] {
  const path = STORAGE_PATHS[storage]
  return storage === 'nested directory' ? [path, `${path}-inner`] : [path]
}

/** The image that a service runs, or that it is built from. */
export const toImage = (project: Project, service: string): string =>
  `${REGISTRY}/${REPOSITORY}:${project.name}-${service}`

export function toImageSettings({ user, storage }: Server, version: number): ImageSettings {
  const volumes = storage.includes('volume of the image') ? [STORAGE_PATHS['volume of the image']] : []
  return { version, user: user === 'image' ? '1000' : '', volumes }
}

export class Checkout {
  readonly directory: string
  readonly #project: Project
  readonly #side: string
  /** Counts the edits, so that each writes new contents. */
  #revision = 0

  constructor(home: string, project: Project, side: string) {
    this.directory = join(home, 'projects', project.name)
    this.#project = project
    this.#side = side
  }

  /** The name under which the runs of a one-shot service are counted. */
  toRunKey(service: OneShot): string {
    return `${this.#side}-${this.#project.name}-${service}`
  }

  async create(isBroken: boolean): Promise<void> {
    this.#write('compose.yaml', stringify(this.#toComposeFile(isBroken)))
    this.#write('.gitignore', `.env\n*.env\n/data\n/nest\n/uploads\n${UNTRACKED_FILE}\n`)
    for (const server of this.#project.servers) {
      const dockerfile = `FROM ${toImage(this.#project, server.name)}\nCOPY code /code\n`
      if (server.isBuilt) this.#write(`src/${server.name}/Dockerfile`, dockerfile)
      this.#write(`config/${server.name}/settings`, 'project')
    }
    this.#changeUntrackedFiles()
    this.#changeVariable()
    this.#changeCode()
    this.#changeProjectFiles()
    await this.#git(`git init --quiet && ${COMMIT}`)
  }

  async edit(what: Edit): Promise<void> {
    if (what === 'variable') this.#changeVariable()
    if (what === 'code') this.#changeCode()
    if (what === 'project files') this.#changeProjectFiles()
    if (what === 'repair') this.#write('compose.yaml', stringify(this.#toComposeFile(false)))
    if (what === 'code' || what === 'project files' || what === 'repair') await this.#git(COMMIT)
    if (what === 'untracked files') this.#changeUntrackedFiles()
    if (what === 'git rm --cached')
      await this.#git(`git rm --cached --ignore-unmatch config/*/settings && echo settings >>.gitignore && ${COMMIT}`)
  }

  /** Writes a version of the file of a project that has a correction. */
  async writeVersion(version: 'wrong' | 'right'): Promise<void> {
    this.#write('compose.yaml', stringify(this.#toComposeFile(false, version)))
    await this.#git(COMMIT)
  }

  /** Returns the directory of a fresh clone. It has no untracked files, unless the colleague edits the env files. */
  async clone(edit: Edit): Promise<string> {
    const clone = join(dirname(this.directory), 'colleague', this.#project.name)
    rmSync(clone, { recursive: true, force: true })
    await this.#git(`git clone --quiet . ${clone}`)
    if (edit === 'variable') await this.#git(`cp .env app.env ${clone}`)
    return clone
  }

  #changeUntrackedFiles(): void {
    this.#revision += 1
    for (const { name } of this.#project.servers)
      for (const directory of ['uploads', 'config'])
        this.#write(`${directory}/${name}/${UNTRACKED_FILE}`, `laptop-${this.#revision}`)
  }

  #changeVariable(): void {
    this.#revision += 1
    for (const file of ['.env', 'app.env']) this.#write(file, `GREETING=hello-${this.#revision}\n`)
  }

  #changeCode(): void {
    this.#revision += 1
    for (const { name, isBuilt } of this.#project.servers)
      if (isBuilt) this.#write(`src/${name}/code`, `code-${this.#revision}`)
  }

  /** Changes, adds and deletes a file in each tracked directory. */
  #changeProjectFiles(): void {
    this.#revision += 1
    for (const directory of ['static', ...this.#project.servers.map(({ name }) => `config/${name}`)]) {
      this.#write(`${directory}/unchanged`, 'project')
      this.#write(`${directory}/changed`, `project-${this.#revision}`)
      rmSync(join(this.directory, directory, 'added'), { recursive: true, force: true })
      this.#write(`${directory}/added/file-${this.#revision}`, 'project')
    }
  }

  #write(name: string, text: string): void {
    const path = join(this.directory, name)
    mkdirSync(dirname(path), { recursive: true })
    // With Docker Desktop, every user of a container can write to the project's directories.
    chmodSync(dirname(path), 0o777)
    writeFileSync(path, text)
  }

  async #git(script: string): Promise<void> {
    const { status, stderr } = await runCommand('sh', ['-c', `cd ${this.directory} && ${script}`])
    assert.equal(status, 0, stderr)
  }

  #toComposeFile(isBroken: boolean, version: 'wrong' | 'right' = 'right'): object {
    const { servers, oneShots } = this.#project
    const { web, network, volume } = findVariant(this.#project, version)
    const toKeys = (server: Server): object =>
      server === servers[0]
        ? { ...this.#toServer(server, volume ? [`device:${DEVICE_PATH}`] : []), ...web }
        : this.#toServer(server, [])
    const services = [
      ...servers.map((server) => [server.name, toKeys(server)] as const),
      ...oneShots.map((name) => [name, this.#toOneShot(name)] as const),
      ...(isBroken ? [[BROKEN_SERVICE, this.#toBrokenService()] as const] : []),
    ]
    const volumes = servers.flatMap(({ name, storage }) => [
      ...(storage.includes('named volume') ? [`${name}-data`] : []),
      ...(storage.includes('shared volume') ? ['shared'] : []),
    ])
    return {
      services: Object.fromEntries(services),
      volumes: { ...Object.fromEntries(volumes.map((name) => [name, {}])), device: volume },
      networks: network && { default: network },
    }
  }

  #toServer(server: Server, moreMounts: readonly string[]): object {
    const { name, health, variable } = server
    const project = this.#project
    const isFirst = server === project.servers[0]
    const checkedHost = health === 'own name' ? name : '127.0.0.1'
    const timing = isCheckedOften(server)
      ? { interval: '3s', retries: 1, start_period: '1s' }
      : { interval: '1h', start_period: '5m' }
    const healthcheck = { test: `/application check ${checkedHost}`, timeout: '1m', ...timing }
    const dependsOn = {
      ...(project.oneShots.includes('migration') && { migration: { condition: 'service_completed_successfully' } }),
      ...(project.dependency !== undefined && { [project.dependency]: { condition: 'service_healthy' } }),
    }
    return {
      ...(server.isBuilt ? { build: `./src/${name}` } : { image: toImage(project, name) }),
      container_name: server.containerName,
      restart: server.restart,
      user: server.user === 'file' ? '1000' : undefined,
      ports: isFirst ? [`${project.port}:8080`] : undefined,
      depends_on: isFirst ? dependsOn : undefined,
      environment: {
        SERVICE: `\${COMPOSE_PROJECT_NAME}/${name}`,
        ...(variable === 'environment' && { GREETING: '${GREETING}' }),
        ...(health === 'slow' && { START_SECONDS: '6' }),
      },
      env_file: variable === 'env_file' ? 'app.env' : undefined,
      healthcheck: health === 'none' ? undefined : healthcheck,
      volumes: [
        ...server.storage.flatMap((each) => MOUNTS[each](STORAGE_PATHS[each], name, project.name)),
        ...moreMounts,
      ],
    }
  }

  #toBrokenService(): object {
    const image = toImage(this.#project, BROKEN_SERVICE)
    return { image, command: ['sh', '-c', 'exit 1'], restart: this.#project.brokenRestart }
  }

  #toOneShot(name: OneShot): object {
    const environment = { RUN_URL: toRunUrl(this.toRunKey(name)), START_SECONDS: name === 'import' ? '15' : '0' }
    const command = name === 'seed' ? '/application seed' : '/application report-run'
    return { image: toImage(this.#project, name), command, environment }
  }
}
