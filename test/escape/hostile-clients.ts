/**
 * Clients that send the files of a build with names that no honest client would send. Each returns the daemon's
 * response.
 */
import { hash, randomUUID } from 'node:crypto'
import { once } from 'node:events'
import { request } from 'node:http'
import type { Socket } from 'node:net'
import { text } from 'node:stream/consumers'
import { createEngineClient, type EngineClient } from '../../src/cli/client.ts'
import { isInProgress, type Release } from '../../src/shared/api-types/releases.ts'
import { messageOf } from '../../src/shared/base/errors.ts'
import type { TreeMember } from '../../src/stacks/file-trees/format.ts'
import { sendTree } from '../../src/stacks/file-trees/transfer.ts'
import { createSessionServer, sendEntries, type SentEntry } from '../kit/client-session.ts'
import { eventually } from '../kit/cluster.ts'

const connect = (path: string): EngineClient => createEngineClient({ kind: 'unix', path, url: `unix://${path}` })

/** Starts a build with BuildKit's protocol, and sends these entries as the directory of its Dockerfile. */
export async function sendContext(socketPath: string, entries: readonly SentEntry[]): Promise<string> {
  const session = randomUUID()
  const headers = { Connection: 'Upgrade', Upgrade: 'h2c', 'X-Docker-Expose-Session-Uuid': session }
  const upgrading = request({ socketPath, method: 'POST', path: '/session', headers }).end()
  const [, connection, start] = (await once(upgrading, 'upgrade')) as [unknown, Socket, Buffer]
  connection.unshift(start)
  createSessionServer((stream) => sendEntries(stream, entries)).emit('connection', connection)
  try {
    const query = { version: '2', remote: 'client-session', session }
    return await text(await connect(socketPath).raw('POST', '/build', { query }))
  } finally {
    connection.destroy()
  }
}

/** Releases a build whose context has these entries, and then a file with this name. */
export async function releaseTree(socketPath: string, entries: readonly TreeMember[], name: string): Promise<string> {
  const client = connect(socketPath)
  const stack = `stack-${randomUUID().slice(0, 8)}`
  const objects = new Map<string, Buffer>()
  const add = (content: string): string => {
    const digest = `sha256:${hash('sha256', content)}`
    objects.set(digest, Buffer.from(content))
    return digest
  }
  const tree = add(JSON.stringify([...entries, { Name: name, Type: 'file', Mode: 0o644, Digest: add('x'), Size: 1 }]))
  const open = (digest: string) => {
    const content = objects.get(digest)
    return content && { size: content.length, content: [content] }
  }
  try {
    await sendTree({ open }, async (stream) => {
      const options = { params: { name: stack, tree }, contentType: 'application/zstd', stream }
      return (await client.call('POST /stacks/{name}/files/{tree}', options)).Missing
    })
  } catch (error) {
    return messageOf(error)
  }
  return await releaseBuild(client, stack, tree)
}

async function releaseBuild(client: EngineClient, stack: string, Context: string): Promise<string> {
  const Spec = {
    Name: `${stack}_app`,
    Labels: { 'com.docker.stack.namespace': stack },
    TaskTemplate: { ContainerSpec: { Image: 'app' } },
    Mode: { Replicated: { Replicas: 0 } },
  }
  const Services = [{ Spec, Build: { Dockerfile: 'FROM scratch\nCOPY . /', Context } }]
  const body = { Services, Networks: [], Secrets: [], Configs: [], Sources: [], Prune: true }
  const { Number } = await client.json<Release>('POST', `/stacks/${stack}/releases`, { body })
  const ended = await eventually('the end of the release', async () => {
    const release = await client.json<Release>('GET', `/stacks/${stack}/releases/${Number}`)
    return !isInProgress(release) && release
  })
  return ended.Error ?? ended.State
}
