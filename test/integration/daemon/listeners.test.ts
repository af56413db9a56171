import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import { existsSync, mkdirSync, readFileSync, statSync, writeFileSync } from 'node:fs'
import { hostname } from 'node:os'
import { join } from 'node:path'
import { after, describe, test } from 'node:test'
import { createApiServer } from '../../../src/api/server.ts'
import { systemClock } from '../../../src/shared/base/clock.ts'
import { silentLogger } from '../../../src/shared/base/logger.ts'
import { MAX_STRANGER_BYTES } from '../../../src/shared/peer/limits.ts'
import { openListeners } from '../../../src/daemon/serve-api/listeners.ts'
import { createFaults } from '../../kit/basics.ts'
import { Machine } from '../../kit/daemon-under-test.ts'
import { closeFd, listenOn, listenOnPort, NotifySocket } from './raw-sockets.ts'

const machine = new Machine('l')
after(() => machine.remove())

const modeOf = (file: string): string => (statSync(file).mode & 0o777).toString(8)

/** Runs `curl` in the daemon's network namespace. */
function curl(...args: readonly string[]): { readonly status: number; readonly text: string } {
  try {
    return { status: 0, text: machine.run('curl', '--silent', '--show-error', '--max-time', '10', ...args) }
  } catch (error) {
    const { status, stderr } = error as { status: number; stderr: Buffer | string }
    return { status, text: String(stderr) }
  }
}

describe('unix sockets', () => {
  test('the strict umask for the socket applies to no other file of the process', async (t) => {
    const socket = join(machine.directory, 'masked.sock')
    const other = join(machine.directory, 'other')
    const before = process.umask(0o022)
    // This runs at the first moment after the socket is bound, as the start of a container could.
    const meanwhile = (): void => process.nextTick(() => mkdirSync(other))
    subscribe('tracing:net.server.listen:asyncStart', meanwhile)
    t.after(() => {
      unsubscribe('tracing:net.server.listen:asyncStart', meanwhile)
      process.umask(before)
    })
    const api = createApiServer({ routes: [], logger: silentLogger, faults: createFaults() }, { version: '1' })
    const tls = { enabled: undefined, verify: false, caFile: '', certFile: '', keyFile: '' }
    const listeners = await openListeners({ hosts: [`unix://${socket}`], group: '', tls }, api, {
      clock: systemClock(),
      logger: silentLogger,
    })
    t.after(() => listeners.close())
    assert.deepEqual([modeOf(socket), modeOf(other)], ['600', '755'])
  })

  test('without a group only root may open the socket; SIGTERM removes it and the pid file', async () => {
    const daemon = machine.daemon()
    await daemon.start()
    assert.equal(modeOf(daemon.socket), '600')
    assert.deepEqual([statSync(daemon.socket).uid, statSync(daemon.socket).gid], [0, 0])
    assert.equal((await daemon.call('GET', '/_ping')).text, 'OK')
    assert.equal(readFileSync(`${daemon.directory}.pid`, 'utf8'), String(daemon.pid))
    assert.equal(await daemon.end('SIGTERM'), 0)
    assert.equal(existsSync(`${daemon.directory}.pid`), false)
    assert.equal(existsSync(daemon.socket), false)
  })

  test('only the group has access, and a stale socket is replaced', async () => {
    const daemon = machine.daemon(['-G', 'www-data'])
    await daemon.start()
    const gid = Number(/^www-data:[^:]*:(\d+)/m.exec(readFileSync('/etc/group', 'utf8'))?.[1])
    assert.equal(modeOf(daemon.socket), '660')
    assert.deepEqual([statSync(daemon.socket).uid, statSync(daemon.socket).gid], [0, gid])
    assert.equal(await daemon.end('SIGKILL'), null)
    assert.ok(existsSync(daemon.socket))
    await daemon.start()
    assert.equal((await daemon.call('GET', '/_ping')).text, 'OK')
    await daemon.end()
  })

  test('a group that does not exist is an error that names it', async () => {
    const { status, stderr } = await machine.daemon(['--group', 'no-such-group']).refused()
    assert.equal(status, 1)
    assert.match(stderr, /essaimd: --group: no group "no-such-group" on this machine\n$/)
  })

  test('a file that is not a socket is not touched', async () => {
    const file = join(machine.directory, 'file')
    writeFileSync(file, 'precious')
    const { status, stderr } = await machine.daemon(['--host', `unix://${file}`]).refused()
    assert.equal(status, 1)
    assert.match(stderr, /cannot listen on .*\/file: the file exists and is not a socket\n$/)
    assert.equal(readFileSync(file, 'utf8'), 'precious')
  })
})

describe('two daemons', () => {
  test('two daemons with the same pid file or socket: the second names the conflict, and the first keeps running', async () => {
    const first = machine.daemon(['--host', 'tcp://127.0.0.1:4001', '--metrics-addr', '127.0.0.1:4002'])
    await first.start({ flags: ['--host', `unix://${first.socket}`] })
    const samePid = await machine.daemon([], 'two').refused({ flags: ['--pidfile', `${first.directory}.pid`] })
    assert.equal(samePid.status, 1)
    assert.match(
      samePid.stderr,
      new RegExp(`process with PID ${first.pid} is still running: it holds ${first.directory}.pid`),
    )
    const sameSocket = await machine.daemon([], 'two').refused({ flags: ['--host', `unix://${first.socket}`] })
    assert.equal(sameSocket.status, 1)
    // The error names the first conflict: the socket, or the bridge that two daemons in one namespace always share.
    assert.match(
      sameSocket.stderr,
      /another daemon is using it|bridge docker0 belongs to another essaimd in this network namespace/,
    )
    assert.equal((await first.call('GET', '/_ping')).text, 'OK')
    await first.end()
  })

  test('two daemons in one namespace with the same bridge: the second names the bridge', async () => {
    const first = machine.daemon()
    await first.start()
    const { status, stderr } = await machine.daemon([], 'two').refused()
    assert.equal(status, 1, stderr)
    assert.match(stderr, /docker0|bridge/)
    assert.match(stderr, /another|already|belongs/)
    assert.equal((await first.call('GET', '/networks/bridge')).status, 200)
    await first.end()
  })
})

describe('TCP', () => {
  test("the API listens on loopback without TLS, with dockerd's port", async () => {
    const daemon = machine.daemon(['--host', 'tcp://127.0.0.1'])
    await daemon.start()
    assert.equal(curl('http://127.0.0.1:2375/_ping').text, 'OK')
    await daemon.end()
  })

  test('the API on TCP accepts the names of the machine, and refuses requests from web pages', async () => {
    const daemon = machine.daemon(['--host', 'tcp://127.0.0.1:4006'])
    await daemon.start({ flags: ['--host', `unix://${daemon.socket}`] })
    const status = (...args: readonly string[]): string =>
      curl('--output', '/dev/null', '--write-out', '%{http_code}', ...args, 'http://127.0.0.1:4006/info').text
    const own = ['localhost:4006', '127.0.0.1', '[::1]:4006', 'docker:2375', 'node.internal', `${hostname()}:4006`]
    for (const host of own) assert.equal(status('--header', `Host: ${host}`), '200', host)
    for (const [host, origin] of [
      ['rebound.example.com:4006', ''],
      ['127.0.0.1.example.com', ''],
      ['127.0.0.1:4006', 'http://example.com'],
      ['127.0.0.1:4006', 'http://localhost:3000'],
      ['127.0.0.1:4006', 'null'],
      ['rebound.example.com:4006', 'http://rebound.example.com:4006'],
    ] as const) {
      const headers = ['--header', `Host: ${host}`, ...(origin === '' ? [] : ['--header', `Origin: ${origin}`])]
      assert.equal(status(...headers), '403', `${host} ${origin}`)
      assert.equal(status('--request', 'POST', '--data', '{"Image":"box:1"}', ...headers), '403', `${host} ${origin}`)
    }
    // A browser sends no Origin for the address of an image or a script.
    assert.equal(status('--header', 'Sec-Fetch-Site: cross-site'), '403')
    // Clients of the unix socket already have root's privileges. ssh contexts send the remote machine's name.
    const headers = { Host: 'node.example.com', Origin: 'http://example.com' }
    assert.equal((await daemon.call('GET', '/_ping', undefined, { headers })).text, 'OK')
    await daemon.end()
  })

  test('other addresses than loopback need --tlsverify or an explicit opt-out', async () => {
    for (const host of ['tcp://0.0.0.0:4003', 'tcp://:4003', 'tcp://[::]:4003']) {
      const { status, stderr } = await machine.daemon(['--host', host]).refused()
      assert.equal(status, 1)
      assert.match(
        stderr,
        /:4003 without --tlsverify gives root on this machine to anyone who can connect: use --tlsverify/,
      )
    }
    const daemon = machine.daemon(['--host', 'tcp://0.0.0.0:4003', '--tls=false'])
    await daemon.start()
    assert.equal(curl('http://127.0.0.1:4003/_ping').text, 'OK')
    await daemon.end()
  })

  test('--tlsverify accepts only clients that the CA signed', async () => {
    const own = certificates('own')
    const foreign = certificates('foreign')
    const daemon = machine.daemon([
      '--host',
      'tcp://0.0.0.0:4004',
      '--tlsverify',
      '--tlscacert',
      own.ca,
      '--tlscert',
      own.server.cert,
      '--tlskey',
      own.server.key,
    ])
    await daemon.start()
    const url = 'https://127.0.0.1:4004/_ping'
    assert.equal(curl('--cacert', own.ca, '--cert', own.client.cert, '--key', own.client.key, url).text, 'OK')
    for (const refused of [
      curl('--cacert', own.ca, url),
      curl('--cacert', own.ca, '--cert', foreign.client.cert, '--key', foreign.client.key, url),
    ]) {
      assert.notEqual(refused.status, 0)
      assert.doesNotMatch(refused.text, /OK/)
    }
    assert.equal(curl('http://127.0.0.1:4004/_ping').text, 'Client sent an HTTP request to an HTTPS server.')
    // A verified client may send more than a stranger.
    const body = join(machine.directory, 'large.json')
    writeFileSync(body, '{"Name": "large"}'.padEnd(4 * MAX_STRANGER_BYTES))
    const verified = ['--cacert', own.ca, '--cert', own.client.cert, '--key', own.client.key]
    const slowly = ['--limit-rate', '300k', '--json', `@${body}`]
    assert.match(curl(...verified, ...slowly, 'https://127.0.0.1:4004/volumes/create').text, /"Name":"large"/)
    // The client refuses a server certificate from another CA.
    assert.notEqual(curl('--cacert', foreign.ca, '--cert', own.client.cert, '--key', own.client.key, url).status, 0)
    assert.equal(curl('--cacert', own.ca, '--cert', own.client.cert, '--key', own.client.key, url).text, 'OK')
    await daemon.end()
  })

  test('a certificate that cannot be read is an error that names flag and file', async () => {
    const { status, stderr } = await machine
      .daemon(['--host', 'tcp://127.0.0.1:4005', '--tlsverify', '--tlscacert', '/nonexistent/ca.pem'])
      .refused()
    assert.equal(status, 1)
    assert.match(stderr, /essaimd: --tlscacert: cannot read \/nonexistent\/ca\.pem: ENOENT\n$/)
  })
})

describe('systemd', () => {
  test('a passed socket is served, and READY and STOPPING are sent', async () => {
    const passed = join(machine.directory, 'passed.sock')
    const listening = listenOn(passed)
    const notify = new NotifySocket(join(machine.directory, 'notify.sock'))
    const daemon = machine.daemon(['--host', 'fd://'])
    try {
      await daemon.start({ passed: [listening], env: { NOTIFY_SOCKET: notify.path } })
      assert.match(await notify.next(), /^EXTEND_TIMEOUT_USEC=\d+$/)
      assert.equal(await notify.next(), 'READY=1')
      assert.equal((await daemon.call('GET', '/_ping', undefined, { socketPath: passed })).text, 'OK')
      assert.equal(await daemon.end('SIGTERM'), 0)
      assert.equal(await notify.next(), 'STOPPING=1')
      assert.ok(existsSync(passed), "the socket is systemd's, and stays")
    } finally {
      closeFd(listening)
      notify.close()
    }
  })

  test('--tlsverify protects a passed TCP socket, and a passed unix socket stays plain', async (t) => {
    const { ca, server, client } = certificates('passed')
    const socketPath = join(machine.directory, 'plain.sock')
    const passed = [listenOn(socketPath), listenOnPort(4007)]
    t.after(() => passed.forEach((fd) => closeFd(fd)))
    const tls = ['--tlsverify', '--tlscacert', ca, '--tlscert', server.cert, '--tlskey', server.key]
    const daemon = machine.daemon(['--host', 'fd://', ...tls])
    await daemon.start({ passed })
    // The socket belongs to the namespace of this test.
    const get = (...args: readonly string[]): string =>
      execFileSync('curl', ['--silent', ...args], { encoding: 'utf8' })
    assert.match(get('http://127.0.0.1:4007/_ping'), /HTTP request to an HTTPS server/)
    assert.equal(get('--cacert', ca, '--cert', client.cert, '--key', client.key, 'https://127.0.0.1:4007/_ping'), 'OK')
    assert.equal((await daemon.call('GET', '/_ping', undefined, { socketPath })).text, 'OK')
    await daemon.end()
  })

  test('fd:// without sockets for this process is an error', async () => {
    for (const env of [{}, { LISTEN_FDS: '1', LISTEN_PID: '1' }]) {
      const { status, stderr } = await machine.daemon(['--host', 'fd://']).refused({ env })
      assert.equal(status, 1)
      assert.match(stderr, /fd:\/\/ needs sockets passed by systemd \(socket activation\), and there are none\n$/)
    }
  })
})

describe('the configuration', () => {
  const file = join(machine.directory, 'daemon.json')

  test('--validate accepts a valid configuration and starts nothing', () => {
    writeFileSync(file, '{"labels": ["a=b"], "debug": true}')
    const daemon = machine.daemon([], 'validated')
    const child = daemon.spawn({ flags: ['--validate', '--config-file', file] })
    return new Promise<void>((resolve, reject) => {
      let text = ''
      child.stdout?.on('data', (chunk: Buffer) => (text += chunk.toString()))
      child.once('close', (status) => {
        try {
          assert.deepEqual([status, text, daemon.stderr], [0, 'configuration OK\n', ''])
          assert.equal(existsSync(`${daemon.directory}/data`), false)
          resolve()
        } catch (error) {
          reject(error instanceof Error ? error : new Error(String(error)))
        }
      })
    })
  })

  for (const [sentence, content, flags, words] of [
    ['a file that is not JSON', '{', [], /unable to configure the Docker daemon with file .*daemon\.json: /],
    [
      'an unknown key',
      '{"storage-colour": "red"}',
      [],
      /the following directives don't match any configuration option: storage-colour/,
    ],
    ['a wrong type', '{"debug": "yes"}', [], /"debug" must be true or false/],
    [
      'a setting in both places',
      '{"log-level": "debug"}',
      ['--log-level', 'info'],
      /specified both as a flag and in the configuration file: log-level: \(from flag: info, from file: debug\)/,
    ],
    [
      'a flag that would isolate less than it says',
      '{}',
      ['--selinux-enabled'],
      /--selinux-enabled=true is not supported: SELinux labels/,
    ],
    ['a bad metrics address', '{"metrics-addr": "nowhere"}', [], /--metrics-addr: "nowhere" is not address:port/],
    ['an unknown runtime', '{}', ['--default-runtime', 'nope'], /specified default runtime 'nope' does not exist/],
  ] as const) {
    test(`${sentence} ends the start with status 1 and one line`, async () => {
      writeFileSync(file, content)
      const { status, stderr } = await machine.daemon().refused({ flags: ['--config-file', file, ...flags] })
      assert.equal(status, 1)
      assert.match(stderr, words)
      assert.match(stderr, /^essaimd: [^\n]+\n$/)
    })
  }

  test('a missing configuration file is an error', async () => {
    const { status, stderr } = await machine.daemon().refused({ flags: ['--config-file', '/nonexistent/daemon.json'] })
    assert.deepEqual([status, stderr.split('\n').length], [1, 2])
    assert.match(stderr, /\/nonexistent\/daemon\.json/)
  })
})

interface Pair {
  readonly cert: string
  readonly key: string
}

/** A CA with a server's and a client's certificate. */
function certificates(name: string): { readonly ca: string; readonly server: Pair; readonly client: Pair } {
  const file = (part: string): string => join(machine.directory, `${name}-${part}.pem`)
  const openssl = (...args: readonly string[]): void => void execFileSync('openssl', args, { stdio: 'pipe' })
  openssl(
    'req',
    '-x509',
    '-newkey',
    'ec',
    '-pkeyopt',
    'ec_paramgen_curve:prime256v1',
    '-nodes',
    '-days',
    '2',
    '-subj',
    `/CN=${name}`,
    '-keyout',
    file('ca-key'),
    '-out',
    file('ca'),
  )
  const pair = (part: string, usage: string): Pair => {
    writeFileSync(file(`${part}-ext`), `extendedKeyUsage=${usage}\nsubjectAltName=IP:127.0.0.1\n`)
    openssl(
      'req',
      '-new',
      '-newkey',
      'ec',
      '-pkeyopt',
      'ec_paramgen_curve:prime256v1',
      '-nodes',
      '-subj',
      `/CN=${part}`,
      '-keyout',
      file(`${part}-key`),
      '-out',
      file(`${part}-csr`),
    )
    openssl(
      'x509',
      '-req',
      '-days',
      '2',
      '-in',
      file(`${part}-csr`),
      '-CA',
      file('ca'),
      '-CAkey',
      file('ca-key'),
      '-CAcreateserial',
      '-extfile',
      file(`${part}-ext`),
      '-out',
      file(part),
    )
    return { cert: file(part), key: file(`${part}-key`) }
  }
  return { ca: file('ca'), server: pair('server', 'serverAuth'), client: pair('client', 'clientAuth') }
}
