/** Gives this computer a context for the cluster that it has just created over SSH. */
import { userInfo } from 'node:os'
import type { ApiStatus } from '../../shared/api-types/users.ts'
import { alreadyExists, messageOf } from '../../shared/base/errors.ts'
import { joinHostPort } from '../../shared/base/host-port.ts'
import { createEngineClient, type EngineClient } from '../client.ts'
import type { Cli } from '../command.ts'
import { createKeyPair } from '../context/login.ts'
import { describeUse, useContext, checkContextName, hasContext, readContext, writeContext } from '../context/store.ts'
import { parseHost } from '../endpoint.ts'
import type { SshMachine } from './ssh.ts'

const CONNECT_TIMEOUT_MS = 20_000

const describe = (host: string): string => `Essaim on ${host}`

/**
 * Only a context of an earlier run for this host may be replaced: another one may have the only key to a cluster.
 *
 * @throws already-exists `context` if an unrelated context has the name
 */
export function chooseContextName({ configDir }: Cli, host: string, requested: string | undefined): string {
  const name = requested ?? `essaim-${host.replaceAll(/[^\w.-]/g, '-')}`
  checkContextName(name)
  if (hasContext(configDir, name) && readContext(configDir, name).Metadata.Description !== describe(host))
    throw alreadyExists('context', `context "${name}" exists already: choose another name with --context-name`)
  return name
}

/** Lets the managers' certificates name the host, so that a context can use it. */
export async function addApiName(client: EngineClient, host: string, mayEnable: boolean): Promise<ApiStatus> {
  const api = await client.call('GET /api')
  if (api.Enabled ? api.Names.includes(host) : !mayEnable) return api
  return client.call('POST /api/enable', { body: { Names: [...new Set([...api.Names, host])] } })
}

/**
 * Makes a context with a key of its own, which also Docker's client can use. If its port is closed, the context uses
 * SSH.
 */
export async function createContext(cli: Cli, machine: SshMachine, host: string, Name: string): Promise<void> {
  const client = machine.client()
  const { Port } = await addApiName(client, host, true)
  const { user, ...tls } = await certifyAdmin(client)
  const Host = `tcp://${joinHostPort({ host, port: Port })}`
  const signal = AbortSignal.any([cli.signal, AbortSignal.timeout(CONNECT_TIMEOUT_MS)])
  const failure = await createEngineClient(parseHost(Host, { ...tls, verify: true }))
    .call('GET /whoami', { signal })
    .then(() => undefined, messageOf)
  cli.signal.throwIfAborted()
  const docker = { Host: failure === undefined ? Host : machine.url, SkipTLSVerify: false }
  const files = failure === undefined ? { 'ca.pem': tls.ca, 'cert.pem': tls.cert, 'key.pem': tls.key } : {}
  if (failure !== undefined && machine.facts.root !== 'yes')
    await machine.run('usermod --append --groups essaim "$1"', machine.facts.user)
  writeContext(cli.configDir, { Name, Metadata: { Description: describe(host) }, Endpoints: { docker } }, files)
  useContext(cli.configDir, Name)
  cli.stdout.write(
    failure === undefined
      ? `The context "${Name}" reaches the cluster at ${Host}, as its admin ${user}.\n`
      : `This computer does not reach ${Host}, so the context "${Name}" uses SSH${machine.facts.root === 'yes' ? '' : `, and ${machine.facts.user} has joined the group essaim`}.\n` +
          `That is slower, and docker cannot use it. To change this, open ${Port}/tcp and run the command again.\n`,
  )
  cli.stdout.write(failure === undefined ? describeUse(Name) : 'essaim now uses this context.\n')
  for (const variable of ['DOCKER_HOST', 'DOCKER_CONTEXT'])
    if (cli.env[variable]) cli.stderr.write(`WARNING: ${variable} is set, and overrides the current context.\n`)
}

/** The private key never leaves this computer. */
async function certifyAdmin(client: EngineClient): Promise<{ user: string; ca: Buffer; cert: Buffer; key: Buffer }> {
  const own = userInfo().username.toLowerCase()
  const users = await client.call('GET /users')
  const isFree = (name: string): boolean => users.every(({ Spec }) => Spec.Name !== name || Spec.Role === 'admin')
  const user =
    [own, 'admin'].find((name) => /^[a-z][a-z\d-]{1,30}$/.test(name) && name !== 'local' && isFree(name)) ??
    'first-admin'
  if (!users.some(({ Spec }) => Spec.Name === user))
    await client.call('POST /users/create', { body: { Name: user, Role: 'admin' } })
  const { publicKey, privateKey } = createKeyPair()
  const body = { PublicKey: publicKey, KeepOld: true }
  const { CA, Certificate } = await client.call('POST /users/{id}/certificate', { params: { id: user }, body })
  return { user, ca: Buffer.from(CA), cert: Buffer.from(Certificate), key: Buffer.from(privateKey) }
}
