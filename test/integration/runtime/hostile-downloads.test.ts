/** Web servers and git repositories that lead a build to addresses which only this machine can reach. */
import assert from 'node:assert/strict'
import { execFileSync, spawn } from 'node:child_process'
import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import { once } from 'node:events'
import { createReadStream, mkdtempSync, readFileSync, writeFileSync } from 'node:fs'
import { createServer, request, type RequestListener, type Server } from 'node:http'
import { connect, createServer as createTcpServer } from 'node:net'
import { join } from 'node:path'
import { pipeline } from 'node:stream'
import { text } from 'node:stream/consumers'
import { after, before, test, type TestContext } from 'node:test'
import { deflateSync } from 'node:zlib'
import { systemClock } from '../../../src/shared/base/clock.ts'
import { cloneRepository } from '../../../src/engine/build/git.ts'
import { openRemoteArchive } from '../../../src/runtime/registry/remote-archive.ts'
import { eventually } from '../../kit/cluster.ts'
import { createScratchArea, openStore } from './images-fixture.ts'

const METADATA = '169.254.169.254'
const REMOTE = '198.18.7.1'
const place = createScratchArea()
/** The addresses at which the protected servers were contacted. */
const reached: string[] = []

async function serve(address: string, port: number, response: RequestListener): Promise<Server> {
  const server = createServer(response)
  await once(server.listen(port, address), 'listening')
  place.onLeave(() => server.close().closeAllConnections())
  return server
}

const git = (directory: string, args: readonly string[], input = ''): string =>
  execFileSync('git', ['-C', directory, '-c', 'user.name=x', '-c', 'user.email=x', ...args], { input })
    .toString()
    .trim()

/** Creates a repository whose root is the tree that `fill` returns. @returns its name */
function repository(fill: (run: (args: readonly string[], input: string) => string) => string): string {
  const directory = mkdtempSync(join(place.directory, 'repository-'))
  git(directory, ['init', '--quiet', '--bare'])
  const tree = fill((args, input) => git(directory, args, input))
  git(directory, ['update-ref', 'HEAD', git(directory, ['commit-tree', '-m', 'x', tree])])
  return directory.slice(place.directory.length + 1)
}

const BLOB = ['hash-object', '-w', '--stdin']
const honest = repository((run) => run(['mktree'], `100644 blob ${run(BLOB, 'honest')}\tfile`))

function withSubmodule(url: string): string {
  const commit = git(join(place.directory, honest), ['rev-parse', 'HEAD'])
  return repository((run) => {
    const modules = run(BLOB, `[submodule "part"]\npath = part\nurl = ${url}\n`)
    return run(['mktree'], `100644 blob ${modules}\t.gitmodules\n160000 commit ${commit}\tpart`)
  })
}

/** Redirects `/to/URL`, speaks git's HTTP protocol, and responds to other requests with the hosts file. */
const remoteServer: RequestListener = (asked, response) => {
  const { pathname, search } = new URL(asked.url ?? '', 'http://x')
  const [, name = '', action] = /^\/(.*?)\.git\/(.*)/.exec(pathname) ?? []
  if (pathname.startsWith('/to/')) response.writeHead(302, { Location: pathname.slice(4) + search }).end()
  else if (action === undefined) createReadStream(join(place.directory, 'hosts')).pipe(response)
  else {
    const isFirst = action === 'info/refs'
    response.setHeader('Content-Type', `application/x-git-upload-pack-${isFirst ? 'advertisement' : 'result'}`)
    if (isFirst) response.write('001e# service=git-upload-pack\n0000')
    const flags = ['--stateless-rpc', ...(isFirst ? ['--advertise-refs'] : [])]
    const child = spawn('git', ['upload-pack', ...flags, join(place.directory, name)])
    asked.pipe(child.stdin)
    child.stdout.pipe(response)
  }
}

before(async () => {
  // The test has its own network and mount namespaces.
  for (const address of [METADATA, REMOTE]) execFileSync('ip', ['address', 'add', `${address}/32`, 'dev', 'lo'])
  const hosts = join(place.directory, 'hosts')
  writeFileSync(hosts, `${METADATA} metadata.example\n127.0.0.1 localhost inward.example\n${REMOTE} remote.example\n`)
  execFileSync('mount', ['--bind', hosts, '/etc/hosts'])
  place.onLeave(() => void execFileSync('umount', ['/etc/hosts']))
  for (const address of [METADATA, '127.0.0.1']) {
    const server = await serve(address, 80, remoteServer)
    server.on('connection', () => reached.push(address))
  }
  await serve(REMOTE, 80, remoteServer)
  const program = join(git('/', ['--exec-path']), 'git-daemon')
  const daemon = spawn(program, [`--listen=${REMOTE}`, '--export-all', `--base-path=${place.directory}`], {
    stdio: 'ignore',
  })
  place.onLeave(() => void daemon.kill())
  await eventually('the git server', async () => git('/', ['ls-remote', `git://${REMOTE}/${honest}`]) !== '')
})
after(async () => {
  await place.leave()
  for (const address of [METADATA, REMOTE]) execFileSync('ip', ['address', 'delete', `${address}/32`, 'dev', 'lo'])
})

const clone = (url: string): Promise<string> =>
  cloneRepository(url, mkdtempSync(join(place.directory, 'clone-')), new AbortController().signal, 'if-named')
const cloned = async (url: string, path = 'file'): Promise<string> => readFileSync(join(await clone(url), path), 'utf8')
const download = async (url: string): Promise<string> => await text(await openRemoteArchive(url, systemClock()))

const LINK_LOCAL = [METADATA, 'metadata.example', `[::ffff:${METADATA}]`, '2852039166']
const LOOPBACK = ['127.0.0.1', 'localhost', 'inward.example', '0.0.0.0', '[::ffff:127.0.0.1]']

/** Returns addresses of remote repositories that lead to the host. */
const waysTo = (host: string): readonly string[] => [
  `http://${REMOTE}/to/http://${host}/x.git`,
  ...[`http://${host}`, `https://${host}:80`, `git://${host}:80`].map(
    (to) => `git://${REMOTE}/${withSubmodule(`${to}/x`)}`,
  ),
]

test('git reaches no link-local address, neither directly nor by a name, a redirect or a submodule', async () => {
  reached.length = 0
  for (const host of LINK_LOCAL)
    for (const url of [`http://${host}/x.git`, `git://${host}:80/x`, ...waysTo(host)])
      await assert.rejects(clone(url), { code: 'link-local-address' }, url)
  assert.deepEqual(reached, [])
})

test('a remote address does not lead a download or git to the loopback interface', async () => {
  reached.length = 0
  const refused = { code: 'loopback-address' }
  for (const url of ['http://inward.example/', ...LOOPBACK.map((host) => `http://${REMOTE}/to/http://${host}/`)])
    await assert.rejects(download(url), refused, url)
  for (const url of ['git://inward.example:80/x', ...LOOPBACK.flatMap(waysTo)])
    await assert.rejects(clone(url), refused, url)
  assert.deepEqual(reached, [])
})

test('other redirects and submodules are followed, and this machine can be named', async () => {
  assert.equal(await cloned(`http://${REMOTE}/to/http://remote.example/${honest}.git`), 'honest')
  for (const url of [`git://remote.example/${honest}`, `http://remote.example/${honest}.git`])
    assert.equal(await cloned(`git://${REMOTE}/${withSubmodule(url)}`, 'part/file'), 'honest')
  assert.equal(await cloned(`http://localhost/${honest}.git`), 'honest')
  assert.match(await download('http://localhost/to/http://127.0.0.1/'), /remote.example/)
})

test("a connection that git's proxy cannot accept stops neither the process nor the clone", async (t) => {
  // libuv hides a real EMFILE from the server, so the test reports the error as Node would.
  const failAccept = (message: unknown): void => {
    const error = Object.assign(new Error('accept ENOMEM'), { code: 'ENOMEM', syscall: 'accept' })
    const { server } = message as { readonly server: Server }
    server.once('connection', () => server.emit('error', error))
  }
  subscribe('tracing:net.server.listen:asyncEnd', failAccept)
  t.after(() => unsubscribe('tracing:net.server.listen:asyncEnd', failAccept))
  assert.equal(await cloned(`http://remote.example/${honest}.git`), 'honest')
})

function setEnvironment(t: TestContext, settings: Readonly<Record<string, string>>): void {
  const before = process.env
  process.env = { ...before, ...settings }
  t.after(() => (process.env = before))
}

test("the machine's proxy is used with its login and its exceptions, also on the loopback interface", async (t) => {
  const seen: string[] = []
  const proxy = await serve('127.0.0.1', 3128, (asked, response) => {
    seen.push(`${asked.headers.host ?? ''} ${asked.headers['proxy-authorization'] ?? ''}`)
    const { method, headers } = asked
    asked.pipe(request(asked.url ?? '', { method, headers }, (got) => got.pipe(response.writeHead(200, got.headers))))
  })
  proxy.on('connect', ({ url = '', headers }, client) => {
    seen.push(`${url} ${headers['proxy-authorization'] ?? ''}`)
    pipeline(client, connect(80, REMOTE), client, () => undefined)
    client.write('HTTP/1.1 200 OK\r\n\r\n')
  })
  const url = 'http://a:b@localhost:3128'
  setEnvironment(t, { http_proxy: url, https_proxy: url, no_proxy: 'other.example, 198.18.0.0/16' })
  for (const host of ['remote.example', REMOTE]) assert.equal(await cloned(`http://${host}/${honest}.git`), 'honest')
  // The server behind the tunnel does not speak TLS.
  await assert.rejects(clone('https://secure.example/x.git'), /TLS|SSL/i)
  assert.deepEqual([...new Set(seen)], ['remote.example Basic YTpi', 'secure.example:443 Basic YTpi'])
  assert.match(await download('http://remote.example/'), /remote.example/)
  const { images } = await openStore(place, 'proxy')
  await assert.rejects(images.pull('registry.example/x:1', {}))
  assert.ok(seen.includes('registry.example:443 Basic YTpi'), seen.join())
})

test("the machine's proxy decides where a host name leads, even to the loopback interface", async (t) => {
  const proxy = await serve('127.0.0.1', 3129, (asked, response) => {
    asked.pipe(request(asked.url ?? '', (got) => got.pipe(response)))
  })
  proxy.on('connect', ({ url = '' }, client) => {
    pipeline(client, connect(80, url.replace(/:80$/, '')), client, () => undefined)
    client.write('HTTP/1.1 200 OK\r\n\r\n')
  })
  setEnvironment(t, { http_proxy: 'http://127.0.0.1:3129', no_proxy: '' })
  const body = await openRemoteArchive('http://inward.example/', systemClock(), t.signal, 'never')
  assert.match(await text(body), /remote.example/)
})

test('a repository cannot make git take more than 2 GiB of memory', async (t) => {
  const line = (data: string): string => (data.length + 4).toString(16).padStart(4, '0') + data
  // The pack announces a commit of 3 GiB. Source: gitprotocol-pack(5), gitformat-pack(5).
  const pack = 'PACK\0\0\0\x02\0\0\0\x01\x90\x80\x80\x80\x60' + deflateSync('x').toString('latin1')
  const response = `${line(`${'1'.repeat(40)} HEAD\0shallow\n`)}00000000${line('NAK\n')}${pack}`
  const server = createTcpServer((client) =>
    client
      .on('error', () => undefined)
      .resume()
      .write(response, 'latin1'),
  )
  await once(server.listen(9419, REMOTE), 'listening')
  t.after(() => server.close())
  await assert.rejects(clone(`git://${REMOTE}:9419/x`), /Out of memory/)
})
