/** Volume and authorization plugins, as sockets and as managed plugins, driven by the stock client and by ours. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { hash } from 'node:crypto'
import { once } from 'node:events'
import { existsSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import WebSocket from 'ws'
import { DOCKER, eventually, ROOT, runCommand, type CommandResult } from '../../kit/cluster.ts'
import { Machine } from '../../kit/daemon-under-test.ts'
import { commandsOf } from '../../kit/page.ts'
import { servePlugin, writeManagedPlugin } from '../../kit/test-plugin.ts'

const ESSAIM = join(ROOT, 'bin/essaim')
const REGISTRY = '127.0.0.1:5000'
const machine = new Machine('plug')
const settingsFile = join(machine.directory, 'daemon.json')
const daemon = machine.daemon(['--config-file', settingsFile])

function attempt(line: string, client = DOCKER): Promise<CommandResult> {
  const env = { DOCKER_HOST: `unix://${daemon.socket}`, DOCKER_CONFIG: '/nonexistent' }
  return runCommand('sh', ['-c', `cd ${machine.directory}; ${client} ${line}`], { env, input: 'y\n' })
}

async function docker(line: string, client = DOCKER): Promise<string> {
  const { status, stdout, stderr } = await attempt(line, client)
  assert.equal(status, 0, `${line}: ${stderr}`)
  return stdout.trim()
}

async function refuses(line: string, expected: RegExp): Promise<void> {
  const { status, stderr } = await attempt(line)
  assert.notEqual(status, 0, line)
  assert.match(stderr, expected)
}

async function authorizeWith(...names: readonly string[]): Promise<void> {
  const reloads = (): number => daemon.stderr.split('Reloaded configuration').length
  const known = reloads()
  writeFileSync(settingsFile, JSON.stringify({ 'authorization-plugins': names }))
  process.kill(daemon.pid, 'SIGHUP')
  await eventually('the reload', async () => reloads() > known)
}

before(async () => {
  writeFileSync(settingsFile, '{}')
  const registry = {
    version: 0.1,
    log: { level: 'error', accesslog: { disabled: true } },
    http: { addr: REGISTRY },
    storage: { filesystem: { rootdirectory: join(machine.directory, 'registry') } },
  }
  writeFileSync(join(machine.directory, 'registry.yml'), JSON.stringify(registry))
  machine.spawn('sh', '-c', `exec docker-registry serve ${machine.directory}/registry.yml 2>/dev/null`)
  await daemon.start()
  await daemon.importBox(['sh', 'cat', 'ls', 'sleep', 'true'])
})
after(() => machine.remove())

describe('a volume plugin at a socket', () => {
  const storage = join(machine.directory, 'storage')
  const directoryOf = (name: string): string => join(storage, encodeURIComponent(name))
  const mounts = new Set<string>()
  let plugin: AsyncDisposable
  before(async () => {
    mkdirSync(storage)
    plugin = await servePlugin<{ Name: string; ID: string; Opts: { size?: string } }>(
      '/run/docker/plugins/nas.sock',
      ['VolumeDriver'],
      {
        'VolumeDriver.Capabilities': () => ({ capabilities: { scope: 'global' } }),
        'VolumeDriver.Create': ({ Name, Opts }) => {
          if (Opts.size === 'huge') return { Err: 'no room' }
          mkdirSync(directoryOf(Name))
          return {}
        },
        'VolumeDriver.Get': ({ Name }) => ({
          Volume: { Name, Status: { files: readdirSync(directoryOf(Name)).length } },
        }),
        'VolumeDriver.List': () => ({
          Volumes: readdirSync(storage).map((name) => ({ Name: decodeURIComponent(name) })),
        }),
        'VolumeDriver.Remove': ({ Name }) => rmSync(directoryOf(Name), { recursive: true }),
        'VolumeDriver.Unmount': ({ ID }) => void mounts.delete(ID),
        'VolumeDriver.Mount': ({ Name, ID }) => {
          mounts.add(ID)
          return { Mountpoint: Name === 'pathless' ? '' : directoryOf(Name) }
        },
      },
    )
  })
  after(() => plugin[Symbol.asyncDispose]())

  test('a volume plugin at a socket stores the data of containers, and is not pruned', async () => {
    await docker('volume create -d nas --label a=b files')
    await docker(`run --rm -v files:/data box:1 sh -c 'echo hello >/data/greeting'`)
    await docker('volume prune --force --filter all=true')
    assert.equal(readFileSync(join(storage, 'files/greeting'), 'utf8'), 'hello\n')
    assert.equal(
      await docker(`volume inspect -f '{{.Driver}} {{.Scope}} {{.Labels.a}} {{.Status.files}}' files`),
      'nas global b 1',
    )
    await refuses('volume create files', /already exists with the "nas" driver/)
    await refuses('volume create -d nas -o size=huge big', /VolumeDriver.Create: no room/)
    await refuses('volume create -d ../plugins/nas other', /not found/)
    await refuses('run --rm --volume-driver nas -v pathless:/data box:1 true', /must be an absolute path/)
    await docker('run --rm --volume-driver nas -v server/export:/data -v /anonymous box:1 true')
    await docker('volume rm files pathless server/export')
    assert.deepEqual([...mounts, ...readdirSync(storage)], [])
  })

  test('a volume plugin at a socket shows what other nodes have created and removed', async () => {
    for (const name of ['used', 'unused']) mkdirSync(join(storage, name, 'content'), { recursive: true })
    assert.equal(await docker('run --rm -v used:/data box:1 ls /data'), 'content')
    assert.equal(await docker('volume ls -q'), 'unused\nused')
    for (const name of ['used', 'unused']) rmSync(join(storage, name), { recursive: true })
    await docker('volume rm used')
    assert.equal(await docker('volume ls -q'), '')
  })

  test('a volume plugin at a socket is told to unmount what exited while the daemon was dead, and nothing else', async () => {
    for (const name of ['ends', 'stays'])
      await docker(`run -d --name ${name} --volume-driver nas -v ${name}:/data box:1 sleep 999`)
    const [ends = '', stays] = mounts
    const pid = Number(await docker(`inspect -f '{{.State.Pid}}' ends`))
    await daemon.end('SIGKILL')
    process.kill(pid, 'SIGKILL')
    await daemon.start()
    await eventually('the unmount', async () => !mounts.has(ends))
    await docker('run --rm -v stays:/data box:1 true')
    assert.deepEqual([...mounts], [stays])
    await docker('rm -f ends stays')
    assert.deepEqual([...mounts], [])
    await docker('volume rm ends stays')
  })
})

describe('a managed volume plugin', () => {
  const directory = join(machine.directory, 'scratch')
  const script = `name=$(echo "$body" | sed 's/.*"Name":"\\([^"]*\\)".*/\\1/')
case $method in
  *.Create) if [ $name = escape ]; then ln -s /etc /data/$name; else mkdir /data/$name; fi ;;
  *.Get) [ ! -e /data/$name ] || printf '{"Volume":{"Name":"%s"}}' $name ;;
  *.Remove) rm -r /data/$name ;;
  *.Unmount) umount /data/$name ;;
  *.Mount) mount -t tmpfs scratch /data/$name && echo "$VERSION $SIZE" >/data/$name/about; printf '{"Mountpoint":"/data/%s"}' $name ;;
esac`
  const write = (version: string, more: object = {}): void => {
    rmSync(directory, { recursive: true, force: true })
    const env = [
      { name: 'SIZE', settable: ['value'], value: 'none' },
      { name: 'VERSION', value: version },
    ]
    const config = {
      description: 'Scratch space in memory, which is gone when its last container ends',
      env,
      propagatedMount: '/data',
      linux: { capabilities: ['CAP_SYS_ADMIN'] },
    }
    writeManagedPlugin(directory, ['docker.volumedriver/1.0'], script, { ...config, ...more })
  }
  const page = commandsOf(join(ROOT, 'docs/guides/plugins.md'))
  const follow = async (heading: string, client = DOCKER, version = '1'): Promise<void> => {
    for (const line of page.get(heading)!) {
      await docker(
        line
          .replace(/^docker /, '')
          .replace('registry.example.org', REGISTRY)
          .replace('scratch:1', `scratch:${version}`)
          .replace('busybox', 'box:1'),
        client,
      )
    }
  }
  const about = (): Promise<string> => docker('run --rm -v cache:/cache box:1 cat /cache/about')
  const leftOver = (): string[] => readdirSync(join(daemon.directory, 'data/plugins'))

  for (const client of [DOCKER, ESSAIM]) {
    test(`a managed volume plugin is published, installed, used, upgraded and removed as the page says, by ${client}`, async () => {
      for (const version of ['1', '2']) {
        write(version)
        await follow('Publish a plugin', client, version)
      }
      await follow('Install a plugin', client)
      await follow('Use a volume plugin', client)
      assert.equal(await about(), '1 64m')
      assert.equal(await docker('plugin ls', ESSAIM), await docker('plugin ls'))
      await follow('Change or upgrade a plugin', client)
      assert.equal(await about(), '2 1g')
      await follow('Remove a plugin', client)
      assert.deepEqual(leftOver(), [])
    })
  }

  test('a managed volume plugin is not installed without its privileges, from an image, or with a bad config', async () => {
    const { status, text } = await daemon.call('POST', `/plugins/pull?remote=${REGISTRY}/scratch:1`, [
      { Name: 'capabilities', Value: ['CAP_CHOWN'] },
    ])
    assert.deepEqual([status, /needs capabilities/.test(text)], [400, true])
    await docker(`tag box:1 ${REGISTRY}/box && ${DOCKER} push ${REGISTRY}/box`)
    await refuses(`plugin install ${REGISTRY}/box`, /did not find plugin config/)
    write('3', {
      mounts: [{ type: 'overlay', source: 'harmless', destination: '/x', options: ['lowerdir=/etc:/root'] }],
    })
    await refuses('plugin create bad scratch', /Type must be bind or tmpfs/)
    assert.deepEqual(leftOver(), [])
  })

  test('a managed volume plugin may have several layers, as plugins from BuildKit do', async () => {
    const upload = (kind: string, name: string, content: Buffer, ...headers: string[]): void => {
      writeFileSync(join(machine.directory, 'upload'), content)
      const base = `http://${REGISTRY}/v2/layered`
      const begin = (): string => machine.run('curl', '-fsXPOST', '-w%header{location}', `${base}/blobs/uploads/`)
      const url = kind === 'blob' ? `${begin()}&digest=${name}` : `${base}/manifests/${name}`
      machine.run('curl', '-fsT', join(machine.directory, 'upload'), ...headers, url)
    }
    const blob = (mediaType: string, content: Buffer): object => {
      const digest = `sha256:${hash('sha256', content)}`
      upload('blob', digest, content)
      return { mediaType, digest, size: content.length }
    }
    const layer = (...names: string[]): object =>
      blob(
        'application/vnd.docker.image.rootfs.diff.tar.gzip',
        execFileSync('tar', ['-cC', join(directory, 'rootfs'), ...names], { maxBuffer: Infinity }),
      )
    write('3')
    const layers = [layer('--exclude=serve', '.'), layer('serve')]
    const config = blob('application/vnd.docker.plugin.v1+json', readFileSync(join(directory, 'config.json')))
    const mediaType = 'application/vnd.docker.distribution.manifest.v2+json'
    upload(
      'manifest',
      'latest',
      Buffer.from(JSON.stringify({ schemaVersion: 2, mediaType, config, layers })),
      `-HContent-Type: ${mediaType}`,
    )
    await docker(`plugin install --alias scratch ${REGISTRY}/layered`)
    await follow('Use a volume plugin')
    assert.equal(await about(), '3 none')
    await docker('plugin rm --force scratch')
    await refuses('volume rm cache', /plugin "scratch:latest" not found/)
    await docker('volume rm --force cache')
    assert.deepEqual(leftOver(), [])
  })

  test('a managed volume plugin stays disabled if it does not start', async () => {
    write('3', { entrypoint: ['sh', '-c', 'echo no licence'] })
    await docker('plugin create broken scratch')
    const log = /has ended: see (.*)/.exec((await attempt('plugin enable broken')).stderr)![1]!
    await eventually('the log', async () => readFileSync(log, 'utf8').includes('no licence'))
    await refuses('plugin set broken VERSION=4', /"VERSION" is not settable: this plugin lets you set SIZE.value/)
    await refuses('volume create -d broken', /found but disabled/)
    await docker('plugin rm broken')
  })

  test('a managed volume plugin outlives the daemon, returns after a crash, and cannot hand out directories of the host', async () => {
    await follow('Install a plugin')
    await follow('Use a volume plugin')
    await refuses('plugin disable scratch', /in use by volume cache/)
    await refuses('plugin set scratch SIZE=1', /disable plugin before setting/)
    const pidFile = join(daemon.directory, 'exec/plugins', await docker('plugin ls -q --no-trunc'), 'pid')
    const pid = readFileSync(pidFile, 'utf8')
    await daemon.end('SIGKILL')
    await daemon.start()
    assert.equal(await about(), '1 64m')
    assert.equal(readFileSync(pidFile, 'utf8'), pid)
    process.kill(Number(pid), 'SIGKILL')
    await eventually('the plugin to end', async () => !existsSync(`/proc/${pid}`))
    assert.equal(await about(), '1 64m')
    await refuses(
      'run --rm --volume-driver scratch -v escape:/x box:1 cat /x/passwd',
      /error while mounting volume 'escape'/,
    )
  })

  test('a managed volume plugin decides where the tasks of a service can run', async () => {
    await docker('plugin disable --force scratch')
    await docker('swarm init --advertise-addr 127.0.0.1')
    await docker(
      'service create -d --no-resolve-image --name app --stop-signal KILL --mount src=task,dst=/data,volume-driver=scratch box:1 sleep 999',
    )
    const shows = (text: string): Promise<boolean> =>
      eventually(text, async () =>
        (await docker('service ps --no-trunc --format "{{.CurrentState}} {{.Error}}" app')).includes(text),
      )
    await shows('missing plugin on 1 node: scratch')
    await docker('plugin enable scratch')
    await shows('Running')
    await docker('swarm leave --force')
  })
})

describe('an authorization plugin', () => {
  interface AuthzRequest {
    readonly RequestUri: string
    readonly RequestHeaders: Record<string, string>
    readonly RequestBody?: string
    readonly ResponseBody?: string
    readonly ResponseStatusCode?: number
  }
  const decoded = (body = ''): string => Buffer.from(body, 'base64').toString()

  test('an authorization plugin decides about requests and responses, sees every JSON body, and no credentials', async () => {
    const requests: AuthzRequest[] = []
    await using _plugin = await servePlugin<AuthzRequest>('/run/docker/plugins/policy/policy.sock', ['authz'], {
      'AuthZPlugin.AuthZReq': (request) => {
        requests.push(request)
        if (request.RequestUri.endsWith('/networks')) throw new Error('out of order')
        return { Allow: !decoded(request.RequestBody).includes('"Privileged":true'), Msg: 'no privileges' }
      },
      'AuthZPlugin.AuthZRes': ({ ResponseBody }) => ({
        Allow: !decoded(ResponseBody).includes('classified'),
        Msg: 'not for you',
      }),
    })
    await authorizeWith('policy')
    await docker('run -d --name watched box:1 sleep 999')
    assert.equal(await docker('exec -i watched cat'), 'y')
    await refuses('exec --privileged watched true', /denied by plugin policy/)
    await docker('rename watched classified')
    await refuses('ps', /authorization denied by plugin policy: not for you/)
    await refuses('network ls', /plugin policy failed with error: AuthZPlugin.AuthZReq: out of order/)

    const create = async (fields: string, type = 'application/json'): Promise<number> => {
      const headers = { 'Content-Type': type, 'Transfer-Encoding': 'chunked' }
      return (
        await daemon.call('POST', '/containers/create', `{"Image":"box:1","Cmd":["true"],"HostConfig":{${fields}}}`, {
          headers,
        })
      ).status
    }
    assert.equal(await create('"Privileged":false'), 201)
    assert.equal(await create(`${' '.repeat(2 << 20)}"Privi\\u006ceged" : true`, 'Application/JSON; x'), 403)
    assert.equal(await create('"Privileged":true,"privileged":false'), 400)
    assert.equal(await create('"Privileged":true', 'text/plain'), 400)

    const headers = { 'content-type': 'application/json', 'X-Registry-Auth': 'e30=' }
    await daemon.call('POST', '/auth', { username: 'me', password: 'hush', serveraddress: REGISTRY }, { headers })
    const { RequestUri, RequestBody, RequestHeaders } = requests.at(-1)!
    assert.deepEqual(
      [RequestUri, RequestBody, RequestHeaders['X-Registry-Auth'], RequestHeaders['Content-Type']],
      ['/auth', undefined, undefined, 'application/json'],
    )
    await authorizeWith()
  })

  test('an authorization plugin is asked about the response of a hijacked connection, and a refusal closes it', async () => {
    const statuses: (number | undefined)[] = []
    await using _plugin = await servePlugin<AuthzRequest>('/run/docker/plugins/cutter/cutter.sock', ['authz'], {
      'AuthZPlugin.AuthZReq': () => ({ Allow: true }),
      'AuthZPlugin.AuthZRes': ({ RequestUri, ResponseStatusCode }) => {
        const isHijacked = /\/exec\/\w+\/start|\/attach/.test(RequestUri)
        if (isHijacked) statuses.push(ResponseStatusCode)
        return { Allow: !isHijacked }
      },
    })
    await authorizeWith('cutter')
    await docker('run -d --name cut box:1 sleep 999')
    // The refusal ends both calls. The sleep only limits how long a failing test waits.
    await attempt('exec cut sleep 20')
    assert.deepEqual(statuses, [101])
    await once(new WebSocket(`ws+unix://${daemon.socket}:/containers/cut/attach/ws?stream=1&stdout=1`), 'close')
    assert.deepEqual(statuses, [101, 101])
    await docker('rm -f cut')
    await authorizeWith()
  })

  test('an authorization plugin may be managed; once disabled it is not asked, and the next start is refused', async () => {
    await authorizeWith()
    writeManagedPlugin(
      join(machine.directory, 'guard'),
      ['docker.authz/1.0'],
      `case $body in */volumes*) ;; *) echo '{"Allow":true}' ;; esac`,
    )
    await docker('plugin create guard guard')
    await docker('plugin enable guard')
    await authorizeWith('guard')
    await refuses('volume ls', /denied by plugin guard/)
    await docker('plugin disable guard')
    await docker('volume ls')
    await daemon.end()
    assert.match(
      (await daemon.refused()).stderr,
      /--authorization-plugin=guard: plugin guard:latest found but disabled/,
    )
  })
})
