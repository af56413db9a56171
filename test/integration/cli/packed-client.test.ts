/**
 * The npm package, against engines that misbehave on purpose. This file also runs on macOS and Windows, so it uses only
 * Node's own modules. There, ESSAIM_CLIENT_PACKAGE names the package.
 */
import assert from 'node:assert/strict'
import { execFile, execFileSync, execSync } from 'node:child_process'
import { createHash } from 'node:crypto'
import { once } from 'node:events'
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import { createServer as createTcpServer, type AddressInfo, type Server } from 'node:net'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { buffer } from 'node:stream/consumers'
import { after, before, test } from 'node:test'

const directory = mkdtempSync(join(tmpdir(), 'packed-'))
const installed = join(directory, 'node_modules/essaim')
const servers: Server[] = []

before(() => {
  const pack = [join(import.meta.dirname, '../../../deploy/package/client.ts'), '--out', directory]
  const file = process.env['ESSAIM_CLIENT_PACKAGE'] ?? execFileSync(process.execPath, pack).toString().trim()
  execSync(`npm install --offline --no-audit --no-fund --silent --prefix "${directory}" "${file}"`)
})
after(() => {
  for (const server of servers) server.close()
  rmSync(directory, { recursive: true, force: true })
})

function essaim(line: string, nodeFlags: readonly string[] = []): Promise<{ status: unknown; output: string }> {
  const args = [...nodeFlags, join(installed, 'main.cjs'), ...line.split(' ')]
  const env = { ...process.env, DOCKER_CONFIG: join(directory, 'config'), DOCKER_HOST: '', DOCKER_CONTEXT: '' }
  return new Promise((resolve) => {
    execFile(process.execPath, args, { cwd: directory, env }, (error, stdout, stderr) =>
      resolve({ status: error?.code ?? 0, output: stdout + stderr }),
    )
  })
}

function write(path: string, content: string): void {
  mkdirSync(dirname(join(directory, path)), { recursive: true })
  writeFileSync(join(directory, path), content)
}

async function listen(server: Server): Promise<string> {
  servers.push(server)
  await once(server.listen(0, '127.0.0.1'), 'listening')
  return `tcp://127.0.0.1:${(server.address() as AddressInfo).port}`
}

type Responder = (request: IncomingMessage, response: ServerResponse, server: Server) => unknown

async function startManager(respond: Responder, headers: Readonly<Record<string, string>> = {}) {
  const calls: string[] = []
  const server = createServer((request, response) => {
    response.setHeaders(new Map(Object.entries({ Swarm: 'active/manager', 'Essaim-Cluster': 'a', ...headers })))
    if (request.url === '/_ping') return void response.end()
    calls.push(request.method ?? '')
    respond(request, response, server)
  })
  return { url: await listen(server), calls, server }
}

const respondEmpty: Responder = (_request, response) => response.end('[]')
const dies: Responder = (request, _response, server) => [server.close(), request.socket.destroy()]

function useContext(Host: string, Managers: readonly string[]): void {
  const Metadata = { Cluster: { Host, ID: 'a', Managers } }
  const meta = { Name: 'prod', Metadata, Endpoints: { docker: { Host, SkipTLSVerify: false } } }
  write(`config/contexts/meta/${createHash('sha256').update('prod').digest('hex')}/meta.json`, JSON.stringify(meta))
  write('config/config.json', '{"currentContext":"prod"}')
}

test('the package has only the client and the page, and names the version of Node.js that it needs', async () => {
  const manifest = JSON.parse(readFileSync(join(installed, 'package.json'), 'utf8')) as object
  assert.ok(!('scripts' in manifest) && !('dependencies' in manifest))
  const files = readdirSync(installed, { recursive: true, encoding: 'utf8' })
  assert.ok(files.includes(join('dashboard', 'index.html.gz')))
  const required = readFileSync(join(installed, 'essaim-client.cjs'), 'utf8').match(
    /require\("(koffi|level)|\.node["']/g,
  )
  assert.equal(required, null)
  assert.match((await essaim('--help')).output, /Swarm Commands/)
  write('old.cjs', 'Object.defineProperty(process.versions, "node", { value: "22.1.0" })')
  assert.match((await essaim('ps', ['--require', './old.cjs'])).output, /^essaim needs Node\.js 26 or later/)
})

test('a build context has slashes, long names and no ignored file, whatever the line ends', async () => {
  const long = `app/${'n'.repeat(120)}/${'m'.repeat(120)}.txt`
  for (const path of ['app/deploy/Dockerfile', 'app/secret.txt', long]) write(path, 'FROM scratch\r\n')
  write('app/.dockerignore', 'secret.txt\r\n')
  let query = ''
  let input = Buffer.alloc(0)
  const { url } = await startManager(async (request, response) => {
    query = request.url ?? ''
    input = await buffer(request)
    response.end()
  })
  const { status, output } = await essaim(`-H ${url} build -f ${join('app', 'deploy', 'Dockerfile')} app`)
  assert.equal(status, 0, output)
  assert.match(query, /dockerfile=deploy%2FDockerfile/)
  const names = execFileSync('tar', ['-tf', '-'], { input }).toString().trim().split(/\r?\n/)
  const expected = ['.dockerignore', 'deploy/', 'deploy/Dockerfile', `${'n'.repeat(120)}/`, long.slice(4)]
  assert.deepEqual(names, expected)
})

test('a Compose file and its variables may have the line ends of Windows', async () => {
  write('shop/compose.yaml', 'services:\r\n  web:\r\n    image: web:${TAG}\r\n    env_file: ./web.env\r\n')
  write('shop/.env', 'TAG=2\r\n')
  write('shop/web.env', 'MODE=live\r\n')
  const { output } = await essaim(`stack config -c ${join(directory, 'shop', 'compose.yaml')}`)
  assert.match(output, /image: web:2\n/)
  assert.match(output, /MODE[:=] ?live\n/)
})

test('a context survives export and import', async () => {
  write('key.pem', 'secret')
  await essaim('context create one --docker host=tcp://example.org:2376,key=key.pem')
  await essaim('context export one')
  await essaim('context import two one.dockercontext')
  assert.match((await essaim('context inspect two')).output, /example\.org[^]*key\.pem/)
})

test('a read goes on with another manager, and a change that may have arrived is not repeated', async () => {
  const other = await startManager(respondEmpty)
  useContext((await startManager(dies)).url, [other.url])
  assert.equal((await essaim('secret ls')).status, 0)
  assert.deepEqual(other.calls.splice(0), ['GET'])

  const first = await startManager(dies)
  useContext(first.url, [other.url])
  const { status, output } = await essaim('secret rm pin')
  assert.match(output, /The change may have been made/)
  assert.deepEqual([status, first.calls, other.calls], [1, ['DELETE'], []])
  assert.match((await essaim('secret rm pin')).output, /is not available; using/)
  assert.deepEqual(other.calls, ['DELETE'])
})

test('a command for one machine never reaches another, and no command reaches another cluster', async () => {
  const down = await startManager(dies)
  const other = await startManager(respondEmpty)
  const foreign = await startManager(respondEmpty, { 'Essaim-Cluster': 'b' })
  // Only now, because a later server could get the same port.
  down.server.close()
  useContext(down.url, [other.url])
  for (const line of ['swarm leave --force', 'volume rm data', 'node demote self', 'exec db ls'])
    assert.match((await essaim(line)).output, /acts on one machine/, line)
  useContext(down.url, [foreign.url])
  assert.match((await essaim('secret rm pin')).output, /other managers cannot be reached/)
  assert.deepEqual([other.calls, foreign.calls], [[], []])
})

test('a manager that is silent or has lost its leader is passed over', async () => {
  const other = await startManager(respondEmpty)
  const silent = await listen(createTcpServer((socket) => socket.on('error', () => undefined).resume()))
  const cutOff = await startManager(respondEmpty, { Warning: '110 - "no leader"' })
  useContext(silent, [cutOff.url, other.url])
  assert.equal((await essaim('secret ls')).status, 0)
  assert.deepEqual([cutOff.calls, other.calls], [[], ['GET']])
})

test('a command that the engine does not know says which side to upgrade', async () => {
  const advice = {
    'Essaim/0.0.1 (linux)': /Upgrade the cluster/,
    'Essaim/99.0.0 (linux)': /Upgrade the client/,
    'Docker/28.0.0 (linux)': /this engine is Docker/,
  }
  for (const [Server, expected] of Object.entries(advice)) {
    const { url } = await startManager((_, response) => response.writeHead(404).end('{"message":"page not found"}'), {
      Server,
    })
    assert.match((await essaim(`-H ${url} status`)).output, expected)
  }
})

test('no response of a wrong server ends in a stack trace', async () => {
  const responses = [
    'SSH-2.0-OpenSSH\r\n',
    'HTTP/1.0 400 Bad Request\r\n\r\nClient sent an HTTP request to an HTTPS server.\n',
    'HTTP/1.0 200 OK\r\n\r\n<html>',
    'HTTP/1.0 200 OK\r\n\r\nnull',
    'HTTP/1.1 200 OK\r\nContent-Length: 99\r\n\r\n[',
  ]
  for (const response of responses) {
    const server = createTcpServer((socket) =>
      socket.on('error', () => undefined).once('data', () => socket.write(response, () => socket.resetAndDestroy())),
    )
    const { status, output } = await essaim(`-H ${await listen(server)} ps`)
    assert.equal(status, 1, output)
    assert.match(output, /^.+\n$/)
  }
})
