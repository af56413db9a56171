/** What becomes of `compose run` when its client goes away. Docker Compose on dockerd is the control. */
// Needs: dockerd
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { eventually, PRODUCT, TestCluster, type TestHost } from '../kit/cluster.ts'
import { COMPOSE, composeIsMissing } from '../kit/docker-compose.ts'
import { startDockerd } from '../kit/docker-hosts.ts'
import { Terminal } from '../kit/terminal.ts'
import { TestUsers } from '../kit/users.ts'

const WEB = {
  image: 'base:1',
  command: ['httpd', '-f'],
  volumes: ['data:/data'],
  stop_grace_period: '1s',
  deploy: { update_config: { monitor: '1ms' } },
}
const TOOL = { image: 'base:1', profiles: ['tools'], stop_grace_period: '1s' }

/** Waits for the file `NAME.go`. It then writes more output than all buffers hold, records its success, and exits. */
const toMigration = (name: string, status: number): string =>
  `echo began; until [ -e /data/${name}.go ]; do sleep 0.2; done; seq 500000 && echo done >/data/${name}; exit ${status}`
const RUNS = `compose ps -a --format '{{.Name}} {{.Service}} {{.State}} {{.ExitCode}}' | sed -n 's/-run-[^ ]*//p' | sort`

let cluster: TestCluster
let dockerd: TestHost
let users: TestUsers

/** In the scripts, `compose` stands for either command. So does `$COMPOSE`, which has the process id of the client. */
const toScript = (command: string, script: string): string =>
  `COMPOSE='${command}'; compose() { $COMPOSE "$@"; }\n${script}`
const withEssaim = (script: string): Promise<string> => users.run('dev', toScript('essaim compose', script))
const withCompose = (script: string): Promise<string> =>
  users.run('local', toScript(COMPOSE, `export DOCKER_HOST=unix://${dockerd.socket}\n${script}`))

async function untilPrinted(run: typeof withEssaim, script: string, expected: string): Promise<void> {
  await eventually(`"${expected}" from: ${script}`, async () => {
    assert.equal(await run(script), expected)
    return true
  })
}

/** Runs a command in the background until it has printed something. `$!` is then its client. */
const begin = (flags: string, command: string): string =>
  `rm -f output; $COMPOSE run ${flags} sh -c '${command}' <input >output 2>errors &
  until [ -s output ]; do sleep 0.1; done`

async function setUp(): Promise<void> {
  cluster = await TestCluster.start({ name: 'e2rucl', hosts: ['m1', 'w1'] })
  dockerd = await startDockerd(cluster, await cluster.network.addHost('compose', 21))
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage('base:1', [...cluster.hosts, dockerd])])
  users = new TestUsers(cluster, cluster.host('m1'))
  await users.run('local', 'essaim api enable; docker node update --availability pause m1; ln -s /dev/null input')
  await users.add('dev', '--role deployer --stack shop --stack blog', '--image base')
  users.write(
    'compose.yaml',
    JSON.stringify({ name: 'shop', services: { web: WEB, tool: TOOL }, volumes: { data: {} } }),
  )
  await Promise.all([withCompose('compose up -d'), withEssaim('compose up -d')])
}

describe('the client of compose run', { skip: composeIsMissing }, () => {
  before(setUp)
  after(async () => {
    users[Symbol.dispose]()
    await cluster[Symbol.asyncDispose]()
  })

  for (const [system, run] of [['Compose', withCompose] as const, ['Essaim', withEssaim] as const]) {
    test(`${system}: the command of a killed client gets the end of its input, finishes, and is listed`, async () => {
      await run(`rm input; mkfifo input; sleep 1000 >input 2>&1 & writer=$!
        ${begin('web', `echo reading; cat; ${toMigration('piped', 3)}`)}
        kill -9 $!; kill $writer; rm input; ln -s /dev/null input`)
      assert.equal(await run(`${RUNS}; compose ps --services`), 'shop-web web running 0\nweb')
      await run(`docker exec $(compose ps -a --format '{{.Name}}' | grep -e -run-) sh -c ': >/data/piped.go'`)
      await untilPrinted(run, RUNS, 'shop-web web exited 3')
      assert.equal(await run('compose exec web cat /data/piped'), 'done')
    })

    test(`${system}: the client passes a signal on, and --rm removes the container`, async () => {
      const command = 'trap "exit 5" TERM; echo began; while :; do sleep 0.2; done'
      assert.equal(await run(`${begin('--rm web', command)}\nkill $!; wait $! || echo $?`), '5')
      await untilPrinted(run, RUNS, 'shop-web web exited 3')
    })

    test(`${system}: down leaves a command alone, and --remove-orphans stops and removes it`, async () => {
      await run('compose run -d web sleep 1000; compose down')
      assert.match(await run(RUNS), /^shop-web web running 0$/m)
      await run('compose down --remove-orphans')
      assert.equal(await run(RUNS), '')
      await run('compose up -d')
    })

    test(`${system}: only --remove-orphans stops a service that the file no longer has`, async () => {
      const service = { ...WEB, volumes: [], stop_grace_period: '0s' }
      users.write('before.yaml', JSON.stringify({ name: 'blog', services: { pages: service, old: service } }))
      users.write('after.yaml', JSON.stringify({ name: 'blog', services: { pages: service } }))
      const listAfter = (command: string): Promise<string> =>
        run(`compose ${command} >&2; compose -p blog ps --services | sort`)
      await listAfter('-f before.yaml up -d')
      for (const command of ['kill', 'stop', 'down'])
        assert.equal(await listAfter(`-f after.yaml ${command}`), 'old', command)
      assert.equal(await listAfter('-f after.yaml up -d'), 'old\npages')
      assert.equal(await listAfter('-f after.yaml down --remove-orphans'), '')
    })
  }

  test('at a terminal, the command of a killed client gets SIGHUP, and can still write its output', async () => {
    const command = `trap "touch /data/terminal.go" HUP; ${toMigration('terminal', 0)}`
    const flags = ['-f', join(users.directory, 'compose.yaml'), 'run', '--rm', 'web', 'sh', '-c', command]
    const [file, ...args] = cluster.network.enterOutside([join(PRODUCT, 'bin/essaim'), 'compose', ...flags])
    using client = Terminal.run(file, args, { env: { DOCKER_CONFIG: users.directory, DOCKER_CONTEXT: 'dev' } })
    await client.until(/began/)
    client.signal('SIGKILL')
    await untilPrinted(withEssaim, RUNS, 'shop-web web exited 0')
    assert.equal(await withEssaim('compose exec web cat /data/terminal'), 'done')
  })

  test('a command that is stopped fails, even if its program exits with 0', async () => {
    const command = 'trap "exit 0" TERM; echo began; while :; do sleep 0.2; done'
    const output = await withEssaim(`${begin('web', command)}
      compose down --remove-orphans; wait $! || echo $?; cat errors; compose up -d >&2`)
    assert.match(output, /^125\n[^]*did not finish: dev has stopped it/)
  })

  test("a command outlives a restart of its node's essaimd, but its client does not report a success", async () => {
    await withEssaim('rm -f output')
    const client = withEssaim(`${begin('web', toMigration('restart', 0))}\nwait $! || echo $?`)
    await untilPrinted(withEssaim, 'cat output || true', 'began')
    const worker = cluster.host('w1')
    await worker.killDaemon('SIGKILL')
    await worker.startDaemon()
    await untilPrinted(withEssaim, `compose exec web sh -c ': >/data/restart.go'`, '')
    assert.equal(await client, '125')
    await untilPrinted(withEssaim, `${RUNS}; compose exec web cat /data/restart`, 'shop-web web exited 0\ndone')
  })

  test('stack rm ends a command whose service was never deployed', async () => {
    await withEssaim('compose run -d tool sleep 1000; essaim stack rm --detach=false shop')
    assert.equal(await cluster.host('w1').docker('ps', '--quiet'), '')
  })
})
