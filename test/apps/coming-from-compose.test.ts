/**
 * Follows docs/guides/coming-from-compose.md with a real WordPress. The same commands run with Docker Compose on
 * dockerd, which shows that only the command's name differs.
 */
// Needs: dockerd docker-registry
import assert from 'node:assert/strict'
import { mkdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { eventually, ROOT, TestCluster } from '../kit/cluster.ts'
import { COMPOSE, composeIsMissing } from '../kit/docker-compose.ts'
import { startDockerd } from '../kit/docker-hosts.ts'
import { FileRegistry } from '../kit/file-registry.ts'
import { commandsOf } from '../kit/page.ts'
import { TestUsers } from '../kit/users.ts'
import { buildImage } from './images.ts'

const PAGE = join(ROOT, 'docs/guides/coming-from-compose.md')
const PREFIX = '198.18.60'
const DOCKERD_OCTET = 21
const MIRROR_OCTET = 30
const MIRROR = `${PREFIX}.${MIRROR_OCTET}:5000`
const TIMEOUT_MS = 400_000

const INSTALL_FORM = 'weblog_title=Blog&user_name=ann&admin_password=pw&admin_password2=pw&admin_email=ann@example.org'
/** Stands in for the user's editor. It adds a setting that each response shows. */
const EDITOR = `edit() { sed -i '1a header("X-Edited: yes");' "$1"; }; EDITOR=edit`

/** The guide's project, as its owner sees it in a shell and in a browser. */
class Blog {
  readonly #shell: (script: string) => Promise<string>
  readonly #address: string
  /** The commands that have not run yet, by heading. The first section has only the Compose file. */
  readonly remaining = new Map([...commandsOf(PAGE)].slice(1))

  constructor(users: TestUsers, address: string, shell: (script: string) => Promise<string>) {
    this.#shell = shell
    this.#address = address
    const file = /```yaml\n(.*?)```/s.exec(readFileSync(PAGE, 'utf8'))?.[1] ?? assert.fail('the page has no file')
    mkdirSync(join(users.directory, 'blog'))
    users.write('blog/compose.yaml', file)
    users.timeoutMs = TIMEOUT_MS
  }

  run(...commands: readonly string[]): Promise<string> {
    return this.#shell(['cd blog', EDITOR, ...commands].join('\n'))
  }

  follow(heading: string): Promise<string> {
    const commands = this.remaining.get(heading) ?? assert.fail(`the page has no commands below "${heading}"`)
    this.remaining.delete(heading)
    return this.run(...commands)
  }

  /** Returns the headers and the body of a page. With a form, it sends a POST request. */
  request(path: string, form?: string): Promise<string> {
    const data = form === undefined ? '' : `--data '${form}'`
    return this.run(`curl --silent --show-error --fail --include ${data} 'http://${this.#address}:8080/${path}'`)
  }

  /** Waits until WordPress and its database respond, and returns the front page. */
  frontPage(): Promise<string> {
    return eventually('the front page', () => this.request(''), TIMEOUT_MS)
  }

  query(sql: string): Promise<string> {
    return this.run(`essaim compose exec db mariadb -ublog -psecret --skip-column-names blog -e "${sql}"`)
  }

  async readVersions(): Promise<{ readonly code: string; readonly schema: string }> {
    const page = await this.frontPage()
    const code = /content="WordPress ([\d.]+)"/.exec(page)?.[1] ?? assert.fail(page)
    const schema = await this.query("SELECT option_value FROM wp_options WHERE option_name = 'db_version'")
    return { code, schema }
  }

  async assertIntact(): Promise<void> {
    assert.match(await this.frontPage(), /^X-Edited: yes.*Hello world!/ms)
    assert.match(await this.request('wp-login.php', 'log=ann&pwd=pw'), /wordpress_logged_in/)
    assert.match(await this.request('wp-content/upload.txt'), /an upload$/)
  }
}

/** Starts a mirror of Docker Hub, so that the guide's file needs no change. */
async function startMirror(cluster: TestCluster): Promise<FileRegistry> {
  const mirror = new FileRegistry(await cluster.network.addHost('mirror', MIRROR_OCTET))
  await mirror.start(MIRROR)
  mirror.pushArchive('library/mariadb', '10.11', await buildImage('mariadb'))
  mirror.pushArchive('library/wordpress', 'latest', await buildImage('wordpress'))
  return mirror
}

async function install(blog: Blog): Promise<void> {
  assert.match(await blog.follow('Install'), /^blog-db-1 .* Up .*\nblog-wordpress-1 .*8080->80/m)
  await blog.frontPage()
  assert.match(await blog.request('wp-admin/install.php?step=2', INSTALL_FORM), /Success!/)
  await blog.run('echo an upload | essaim compose exec -T -u www-data wordpress tee wp-content/upload.txt')
  await blog.follow('Change a setting')
  await blog.assertIntact()
  assert.match(await blog.follow('Commands for one container'), /is alive/)
}

async function dumpAndRestore(blog: Blog): Promise<void> {
  await blog.follow('Make a dump')
  await blog.query('DELETE FROM wp_posts')
  await blog.run('essaim compose exec wordpress rm wp-content/upload.txt')
  assert.doesNotMatch(await blog.frontPage(), /Hello world!/)
  await blog.follow('Restore a dump')
  await blog.assertIntact()
}

/** Returns the versions from before the upgrade. */
async function upgrade(blog: Blog, mirror: FileRegistry): ReturnType<Blog['readVersions']> {
  const before = await blog.readVersions()
  mirror.pushArchive('library/wordpress', 'latest', await buildImage('wordpress-next'))
  await blog.follow('Upgrade')
  await blog.frontPage()
  assert.match(await blog.request('wp-admin/upgrade.php?step=1'), /Update Complete/)
  const after = await blog.readVersions()
  assert.notEqual(after.code, before.code)
  assert.notEqual(after.schema, before.schema)
  await blog.assertIntact()
  return before
}

test('from a laptop, essaim compose installs, restores and upgrades WordPress on a worker', async () => {
  const flags = ['--registry-mirror', `http://${MIRROR}`]
  await using cluster = await TestCluster.start({ name: 'manual', prefix: PREFIX, hosts: ['m1', 'w1'], flags })
  const mirror = await startMirror(cluster)
  const manager = cluster.host('m1')
  await cluster.formSwarm(['m1'])
  await manager.docker('node', 'update', '--availability', 'drain', 'm1')
  using users = new TestUsers(cluster, manager)
  await users.run('local', 'essaim api enable')
  await users.add('ann', '--role admin')
  const blog = new Blog(users, manager.address, (script) => users.run('ann', script))

  await install(blog)
  await dumpAndRestore(blog)
  const oldVersions = await upgrade(blog, mirror)

  await blog.follow('Undo the upgrade')
  assert.deepEqual(await blog.readVersions(), oldVersions)
  await blog.assertIntact()
  assert.deepEqual([...blog.remaining.keys()], [])
})

test("the guide's commands have the same results with Docker Compose", { skip: composeIsMissing }, async () => {
  await using cluster = await TestCluster.start({ name: 'manual', prefix: PREFIX, hosts: [] })
  const mirror = await startMirror(cluster)
  const host = await cluster.network.addHost('compose', DOCKERD_OCTET)
  const dockerd = await startDockerd(cluster, host, { 'registry-mirrors': [`http://${MIRROR}`] })
  using users = new TestUsers(cluster, dockerd)
  const toDocker = (script: string) => script.replaceAll('essaim compose', COMPOSE).replaceAll(/^essaim /gm, 'docker ')
  const blog = new Blog(users, dockerd.address, (script) => users.run('local', toDocker(script)))

  await install(blog)
  await dumpAndRestore(blog)
  await upgrade(blog, mirror)
})
