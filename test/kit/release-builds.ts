/** Releases with builds, through the Engine API and the upload code of the `essaim` command. */
import assert from 'node:assert/strict'
import { mkdirSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { text } from 'node:stream/consumers'
import { setTimeout as delay } from 'node:timers/promises'
import { isInProgress, type Release, type ReleaseBuild, type ReleasePlan } from '../../src/shared/api-types/releases.ts'
import { createEngineClient, type EngineClient } from '../../src/cli/client.ts'
import { ProjectFiles } from '../../src/cli/stack/project-files.ts'
import { eventually, type TestHost } from './cluster.ts'
import type { TestUsers } from './users.ts'

/** Each read of a log makes the manager ask the others. */
const POLL_MS = 200

export interface BuiltService {
  /** Built with the project's directory as its context. */
  readonly build?: Omit<ReleaseBuild, 'Context'>
  readonly image?: string
  readonly replicas?: number
  readonly port?: number
  readonly constraint?: string
  readonly isPrivileged?: boolean
  /** Paths of the project by their paths in the container. A directory ends with a slash. */
  readonly shipped?: Readonly<Record<string, string>>
}

export type BuiltStack = Readonly<Record<string, BuiltService>>

export const clientOf = ({ socket }: TestHost): EngineClient =>
  createEngineClient({ kind: 'unix', path: socket, url: `unix://${socket}` })

export async function clientOfUser(users: TestUsers, user: string, host?: TestHost): Promise<EngineClient> {
  const tls = { ...users.tls(user), verify: true }
  return createEngineClient({ kind: 'tcp', host: '127.0.0.1', port: await users.port(host), url: user, tls })
}

export class BuiltProject {
  readonly stack: string
  readonly directory: string
  /** A test may replace it, to continue as another user or through another manager. */
  client: EngineClient
  /** How much the last `begin` has uploaded. */
  sentBytes = 0

  constructor(stack: string, parent: string, client: EngineClient) {
    this.stack = stack
    this.directory = join(parent, `project-${stack}`)
    this.client = client
    mkdirSync(this.directory, { recursive: true })
  }

  write(files: Readonly<Record<string, string | Buffer>>): this {
    for (const [name, content] of Object.entries(files)) {
      mkdirSync(dirname(join(this.directory, name)), { recursive: true })
      writeFileSync(join(this.directory, name), content)
    }
    return this
  }

  async plan(services: BuiltStack): Promise<ReleasePlan> {
    const body = await this.#toRequest(services, new ProjectFiles())
    return this.client.json('POST', `/stacks/${this.stack}/plan`, { body })
  }

  async begin(services: BuiltStack): Promise<Release> {
    const files = new ProjectFiles()
    const body = await this.#toRequest(services, files)
    this.sentBytes = 0
    await files.upload(this.client, this.stack, { onProgress: (bytes) => (this.sentBytes = bytes) })
    return this.client.json('POST', `/stacks/${this.stack}/releases`, { body })
  }

  end({ Number }: Release): Promise<Release> {
    const attempt = async () => {
      await delay(POLL_MS)
      const release = await this.client.json<Release>('GET', `/stacks/${this.stack}/releases/${Number}`)
      return !isInProgress(release) && release
    }
    return eventually(`the end of release ${Number} of ${this.stack}`, attempt, 150_000)
  }

  /** Fails unless the release completes. */
  async deploy(services: BuiltStack): Promise<Release> {
    const release = await this.end(await this.begin(services))
    assert.equal(release.State, 'complete', `${release.Error ?? ''}\n${await this.log(release)}`)
    return release
  }

  /** Fails unless the release fails. Returns its error and its log. */
  async fail(services: BuiltStack): Promise<{ readonly error: string; readonly log: string }> {
    const release = await this.end(await this.begin(services))
    const log = await this.log(release)
    assert.equal(release.State, 'failed', log)
    return { error: release.Error ?? '', log }
  }

  async log({ Number }: Release, offset = 0, client = this.client): Promise<string> {
    return text(await client.raw('GET', `/stacks/${this.stack}/releases/${Number}/log`, { query: { offset } }))
  }

  /** Waits until the log of a release matches, and returns the match. */
  logs(release: Release, pattern: RegExp): Promise<RegExpExecArray> {
    return eventually(
      `${pattern} in the log`,
      () => delay(POLL_MS).then(async () => pattern.exec(await this.log(release)) ?? false),
      90_000,
    )
  }

  async imageOf(service: string): Promise<string> {
    type Inspected = { Spec: { TaskTemplate: { ContainerSpec: { Image: string } } } }
    return (await this.client.json<Inspected>('GET', `/services/${this.stack}_${service}`)).Spec.TaskTemplate
      .ContainerSpec.Image
  }

  async #toRequest(services: BuiltStack, files: ProjectFiles): Promise<object> {
    const Services = []
    for (const [name, service] of Object.entries(services)) {
      const Shipped = []
      for (const [Target, path] of Object.entries(service.shipped ?? {})) {
        const kind = path.endsWith('/') ? 'directory' : 'file'
        const Context = await files.add({ path: join(this.directory, path), kind, ignore: '' })
        Shipped.push({ Context, Subpath: kind === 'file' ? path : '', Target })
      }
      const Build = service.build && {
        ...service.build,
        Context: await files.add({ path: this.directory, kind: 'context', ignore: 'ignored' }),
      }
      Services.push({ Spec: this.#toSpec(name, service), Build, Shipped })
    }
    const Request = { Driver: 'overlay', Labels: { 'com.docker.stack.namespace': this.stack } }
    return {
      Services,
      Networks: [{ Name: `${this.stack}_default`, External: false, Request }],
      Secrets: [],
      Configs: [],
      Sources: [],
      Prune: true,
    }
  }

  #toSpec(name: string, { image = name, replicas = 1, port, constraint, isPrivileged }: BuiltService): object {
    return {
      Name: `${this.stack}_${name}`,
      Labels: { 'com.docker.stack.namespace': this.stack },
      TaskTemplate: {
        ContainerSpec: { Image: image, StopGracePeriod: 1e8, Privileged: isPrivileged },
        Resources: { Limits: { MemoryBytes: 32 << 20, NanoCPUs: 5e8 } },
        Networks: [{ Target: `${this.stack}_default` }],
        Placement: { Constraints: constraint === undefined ? [] : [constraint] },
      },
      Mode: { Replicated: { Replicas: replicas } },
      UpdateConfig: { Parallelism: 0, Monitor: 1e6 },
      EndpointSpec: { Ports: port === undefined ? [] : [{ TargetPort: 80, PublishedPort: port }] },
    }
  }
}
