/** Reads a build's inputs from the client's session: Dockerfile, context, secrets, SSH agents and credentials. */
import { mkdir, mkdtemp } from 'node:fs/promises'
import { basename, dirname, join } from 'node:path'
import { Readable } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import {
  BytesMessage,
  CheckAgentRequest,
  CredentialsRequest,
  CredentialsResponse,
  GetSecretRequest,
  GetSecretResponse,
} from '../../../../proto/gen/buildkit_session.ts'
import { hasClass, hasCode, notImplemented } from '../../../shared/base/errors.ts'
import { ignorePatterns } from '../../../shared/api-types/dockerignore.ts'
import type { AuthConfig } from '../../../shared/api-types/images.ts'
import { readBuildFile } from '../context.ts'
import type { BuildRequest, ContextFiles, ContextSource, SshAgent } from '../contract.ts'
import { receiveDirectory } from './file-sync.ts'
import type { FrontendAttributes } from './request.ts'
import type { Session } from './session.ts'
import type { Trace } from './trace.ts'
import { resolveWithin } from '../../../runtime/layers/index.ts'

/** Address of an archive that the client reads from its standard input. Source: BuildKit, session/upload. */
const UPLOADED = /^https?:\/\/buildkit-session(\/.*)$/

/** The name under which a client shares its main context. */
const MAIN_DIRECTORY = 'context'

const toTitle = (name: string): string => (name === MAIN_DIRECTORY ? '[internal]' : `[context ${name}]`)

export class ClientFiles implements ContextSource {
  readonly #session: Session
  readonly #trace: Trace
  readonly #filename: string
  #dockerfile = ''
  #ignored = ''
  #scratch = ''

  constructor(session: Session, trace: Trace, filename: string) {
    this.#session = session
    this.#trace = trace
    this.#filename = filename
  }

  get key(): string {
    return this.#session.directoryKey
  }

  /** Name and text of the Dockerfile. The text is empty if the client did not send it. */
  get shown(): { readonly name: string; readonly text: string } {
    return { name: this.#filename, text: this.#dockerfile }
  }

  async dockerfile(scratch: string, signal: AbortSignal): Promise<string> {
    const definition = join(scratch, 'definition')
    this.#scratch = scratch
    await mkdir(definition)
    const name = this.#filename
    await this.#trace.within(`[internal] load build definition from ${basename(name)}`, async (status) => {
      // Like Docker, also accept `dockerfile` if the user named no file.
      const paths = [
        name,
        `${name}.dockerignore`,
        ...(basename(name) === 'Dockerfile' ? [join(dirname(name), 'dockerfile')] : []),
      ]
      const { bytes } = await receiveDirectory(this.#session, {
        directory: 'dockerfile',
        paths,
        destination: definition,
        signal,
      })
      status('transferring dockerfile:', bytes, true)
      this.#dockerfile = readBuildFile(definition, name) || readBuildFile(definition, join(dirname(name), 'dockerfile'))
    })
    const own = `${name}.dockerignore`
    const hasOwn = resolveWithin(definition, own) !== undefined
    this.#ignored = hasOwn ? readBuildFile(definition, own) : await this.#ignoreList(MAIN_DIRECTORY, signal)
    return this.#dockerfile
  }

  receive(directory: string, paths: readonly string[] | undefined, signal: AbortSignal): Promise<string> {
    return this.#receive(MAIN_DIRECTORY, this.#ignored, directory, paths, signal)
  }

  /** Returns the files of a named context, which has its own `.dockerignore`. Read them only after `dockerfile`. */
  named(name: string): ContextFiles {
    return {
      key: this.key === '' ? '' : `${this.key} ${name}`,
      receive: async (directory, paths, signal) =>
        await this.#receive(name, await this.#ignoreList(name, signal), directory, paths, signal),
    }
  }

  async #receive(
    name: string,
    ignored: string,
    directory: string,
    paths: readonly string[] | undefined,
    signal: AbortSignal,
  ): Promise<string> {
    return await this.#trace.within(`${toTitle(name)} load build context`, async (status) => {
      const progress = (bytes: number): void => status('transferring context:', bytes, false)
      const { bytes, version } = await receiveDirectory(this.#session, {
        directory: name,
        // The client follows each link only once, so `link` must come before `link/file`.
        ...(paths === undefined ? {} : { paths: paths.toSorted() }),
        excluded: ignorePatterns(ignored),
        destination: directory,
        keep: this.key !== '',
        progress,
        signal,
      })
      status('transferring context:', bytes, true)
      return version
    })
  }

  #ignoreList(name: string, signal: AbortSignal): Promise<string> {
    return this.#trace.within(`${toTitle(name)} load .dockerignore`, async (status) => {
      const directory = await mkdtemp(join(this.#scratch, 'list-'))
      const { bytes } = await receiveDirectory(this.#session, {
        directory: name,
        paths: ['.dockerignore'],
        destination: directory,
        signal,
      })
      status('transferring context:', bytes, true)
      return readBuildFile(directory, '.dockerignore')
    })
  }
}

/** Returns the context that the client asks for. @throws not-implemented `no-such-context` */
export function contextOf(
  attributes: FrontendAttributes,
  session: Session,
  files: ContextSource,
  signal: AbortSignal,
): BuildRequest['context'] {
  const context = attributes['context']
  if (context === undefined) return files
  if (attributes['dockerfilekey'] !== undefined)
    throw notImplemented(
      'no-such-context',
      'a local Dockerfile cannot be used with a remote context: download the context and build the directory',
    )
  const [, path] = UPLOADED.exec(context) ?? []
  return path === undefined ? context : Readable.from(uploaded(session, path, signal), { objectMode: false })
}

async function* uploaded(session: Session, path: string, signal: AbortSignal): AsyncGenerator<Buffer> {
  const call = session.open('/moby.upload.v1.Upload/Pull', { urlpath: [path], urlhost: ['buildkit-session'] }, signal)
  for await (const message of call.messages) yield BytesMessage.decode(message).data
}

export async function readSecret(session: Session, id: string, signal: AbortSignal): Promise<Uint8Array | undefined> {
  const response = await optional(
    session.ask('/moby.buildkit.secrets.v1.Secrets/GetSecret', GetSecretRequest.encode({ id }).finish(), signal),
  )
  return response === undefined ? undefined : GetSecretResponse.decode(response).data
}

const SSH = '/moby.sshforward.v1.SSH'

/**
 * Returns an SSH agent of the client, or undefined if it has none with this id. Source: BuildKit, session/sshforward.
 */
export async function sshAgentOf(session: Session, id: string, signal: AbortSignal): Promise<SshAgent | undefined> {
  try {
    await session.ask(`${SSH}/CheckAgent`, CheckAgentRequest.encode({ id }).finish(), signal)
  } catch (error) {
    if (hasCode(error, 'session-refused')) return undefined
    throw error
  }
  return async (connection, gone) => {
    const call = session.open(`${SSH}/ForwardAgent`, { 'buildkit.ssh.id': [id] }, gone)
    async function* requests(): AsyncGenerator<Uint8Array> {
      // Keep the connection open when its input ends, because the agent's responses may still come.
      for await (const data of connection.iterator({ destroyOnReturn: false }) as AsyncIterable<Buffer>)
        yield BytesMessage.encode({ data }).finish()
      call.end()
    }
    async function* responses(): AsyncGenerator<Buffer> {
      for await (const message of call.messages) yield BytesMessage.decode(message).data
    }
    await Promise.all([call.sendAll(requests()), pipeline(responses, connection)])
  }
}

/** Returns the client's credentials for a registry. A secret without a user name is an identity token. */
export async function fetchCredentials(session: Session, registry: string, signal: AbortSignal): Promise<AuthConfig> {
  const host = registry === 'docker.io' ? 'registry-1.docker.io' : registry
  const response = await optional(
    session.ask('/moby.filesync.v1.Auth/Credentials', CredentialsRequest.encode({ host }).finish(), signal),
  )
  if (response === undefined) return {}
  const { username, secret } = CredentialsResponse.decode(response)
  if (secret === '') return {}
  return username === ''
    ? { identitytoken: secret, serveraddress: registry }
    : { username, password: secret, serveraddress: registry }
}

/** Returns undefined if the client does not have the object or the service. */
async function optional(asked: Promise<Buffer>): Promise<Buffer | undefined> {
  try {
    return await asked
  } catch (error) {
    if (hasClass(error, 'not-found', 'not-implemented')) return undefined
    throw error
  }
}
