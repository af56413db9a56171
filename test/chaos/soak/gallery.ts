/**
 * A real application for the soak test: Django, Celery, PostgreSQL and Redis behind an HTTP route. Visitors upload
 * photos throughout the run. Each upload that was acknowledged must survive, with its row and its file.
 */
import assert from 'node:assert/strict'
import { cpSync, mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { loadImages } from '../../apps/images.ts'
import { ROOT, runCommand, type CommandResult } from '../../kit/cluster.ts'
import { Ledger } from '../ledger.ts'
import type { Machine } from '../machine.ts'
import { GALLERY, type View } from '../view.ts'
import type { World } from '../world.ts'

const DOMAIN = 'gallery.test'
const SERVERS = ['web', 'worker', 'db', 'redis']
const VOLUMES = [`${GALLERY}_db`, `${GALLERY}_media`]
const BUILD_NETWORK = 'essaim-builds'
const UPLOAD_PAUSE_MS = 1_000
/** Each round downloads this many of the newest photos. Old or empty data would lack these first. */
const RECENT_PHOTOS = 100
/** Every so many releases, one cannot start and must roll back. */
const BROKEN_EVERY = 4
/** For a command while there are no faults. */
const LONG_COMMAND_MS = 600_000

interface Photo {
  /** The primary key that the application has returned. */
  readonly key: string
  readonly content: string
}

export class Gallery {
  readonly counts = { uploads: 0, releases: 0, goodReleases: 0 }
  readonly #world: World
  readonly #directory: string
  readonly #acknowledged: Photo[] = []
  /** The versions that the site may serve. A release whose client has failed may still complete. */
  readonly #versions = new Ledger()
  #isUp = false
  #mayUpload = true
  #upload: Promise<void> | undefined

  constructor(world: World) {
    this.#world = world
    this.#directory = join(world.setting.network.options.stateDir, GALLERY)
  }

  /** Prepares a new cluster. There is no registry, so every machine gets the base images. */
  async install(manager: Machine): Promise<void> {
    cpSync(join(ROOT, 'test/e2e/projects', GALLERY), this.#directory, { recursive: true })
    writeFileSync(join(this.#directory, '.env'), `DB_PASSWORD=hunter2\nSECRET_KEY=sesame\nDOMAIN=${DOMAIN}\n`)
    await loadImages(this.#world.machines, 'django', 'postgres', 'redis')
    // The target is not on the machine's own disk, so the faults of that disk spare it.
    const target = join(manager.host.stateDir, 'backups')
    mkdirSync(target)
    await this.#mustRun(manager, 'backup', 'enable', '--to', target, '--schedule', '@every 5m', '--keep', 'last=3')
    await this.#mustRun(manager, 'http', 'enable')
  }

  /** Deploys a good version. Call this while there are no faults. */
  async up(manager: Machine): Promise<void> {
    await this.#versions.change('version', this.#writeVersion({ isBroken: false }), async () => {
      await this.#mustRun(manager, ...this.#compose('up', '--detach'))
      return true
    })
    this.#isUp = true
  }

  /** Removes the stack, and keeps its data. Call this while there are no faults. */
  async remove(manager: Machine): Promise<void> {
    this.#isUp = false
    await this.#mustRun(manager, 'stack', 'rm', GALLERY)
    // A node keeps this network after its first build, which would look like a leak.
    for (const machine of this.#world.machines) await machine.docker('network', 'rm', '--force', BUILD_NETWORK)
  }

  /** Releases a new version, which may fail because of a fault. */
  async release(manager: Machine): Promise<void> {
    this.counts.releases += 1
    const isBroken = this.counts.releases % BROKEN_EVERY === 0
    await this.#versions.change('version', this.#writeVersion({ isBroken }), async () => {
      const { status } = await this.#world.essaim(manager, this.#compose('up', '--detach'))
      assert(!isBroken || status !== 0, 'a version that cannot start was released')
      if (status === 0) this.counts.goodReleases += 1
      return status === 0
    })
  }

  /** Uploads photos through one machine after another, until the signal aborts. Uploads may fail during faults. */
  async keepUploading(signal: AbortSignal): Promise<void> {
    while (!signal.aborted) {
      for (const { address } of this.#world.machines) {
        await delay(UPLOAD_PAUSE_MS)
        if (!this.#isUp || !this.#mayUpload) continue
        this.#upload = this.#uploadPhoto(address)
        await this.#upload
      }
    }
  }

  async #uploadPhoto(address: string): Promise<void> {
    this.counts.uploads += 1
    const content = `photo-${this.counts.uploads}`
    const form = `photo=${content};filename=${content}.txt`
    const { status, stdout } = await this.#curl('--form', form, `http://${address}/photos`)
    if (status === 0) this.#acknowledged.push({ key: stdout, content })
  }

  async stopUploading(): Promise<void> {
    this.#mayUpload = false
    await this.#upload
  }

  get acknowledgedCount(): number {
    return this.#acknowledged.length
  }

  /** @throws unless every server runs, and every machine serves a released version with the recent photos */
  async check({ running, galleryServices }: View): Promise<void> {
    if (!this.#isUp) return
    for (const server of SERVERS) {
      const service = galleryServices.find(({ Spec }) => Spec.Name === `${GALLERY}_${server}`)
      const count = running.filter(({ ServiceID }) => ServiceID === service?.ID).length
      assert(count === 1, `${GALLERY}_${server} has ${count} running tasks`)
    }
    for (const { name, address } of this.#world.machines) {
      const checkVersion = this.#versions.expect()
      const { status, stdout, stderr } = await this.#curl(`http://${address}/`)
      assert(status === 0, `the route on ${name} fails: ${stderr}`)
      checkVersion(new Map([['version', stdout]]))
    }
    await this.#download(this.#acknowledged.slice(-RECENT_PHOTOS))
  }

  /** @throws unless every acknowledged photo can be downloaded. Call this while the site is up. */
  async checkAllPhotos(): Promise<void> {
    const photos = [...this.#acknowledged]
    assert(photos.length > 0, 'no upload was acknowledged')
    while (photos.length > 0) await this.#download(photos.splice(0, RECENT_PHOTOS))
  }

  /**
   * Backs the data up, verifies all backups, and restores the newest. Call this while nobody uploads, because a
   * restore discards later writes.
   */
  async backUpAndRestore(manager: Machine): Promise<void> {
    await this.#mustRun(manager, 'backup', 'now')
    await this.#mustRun(manager, 'backup', 'verify')
    for (const volume of VOLUMES) await this.#mustRun(manager, 'backup', 'restore', '--yes', volume)
  }

  async #download(photos: readonly Photo[]): Promise<void> {
    if (photos.length === 0) return
    const { address } = this.#world.machine(this.#world.settled.leader)
    const urls = photos.map(({ key }) => `http://${address}/photos/${key}`)
    const { stdout, stderr } = await this.#curl('--write-out', '\n', ...urls)
    const found = stdout.split('\n')
    const lost = photos.filter(({ content }, index) => found[index] !== content).map(({ key }) => key)
    assert(lost.length === 0, `acknowledged photos are missing or changed: ${lost.join(', ')}; ${stderr}`)
  }

  /** Returns the version's name. */
  #writeVersion({ isBroken }: { readonly isBroken: boolean }): string {
    const name = this.#world.newName('v')
    const onStart = isBroken ? 'raise RuntimeError("this version is broken")' : 'pass'
    const lines = [`NAME = "${name}"`, `def on_start(): ${onStart}`, 'def on_request(): pass']
    writeFileSync(join(this.#directory, 'gallery/version.py'), lines.join('\n'))
    return name
  }

  #compose(...args: readonly string[]): readonly string[] {
    return ['compose', '--project-directory', this.#directory, ...args]
  }

  async #mustRun(manager: Machine, ...args: readonly string[]): Promise<void> {
    const { status, stderr } = await this.#world.essaim(manager, args, { timeoutMs: LONG_COMMAND_MS })
    assert(status === 0, `essaim ${args.join(' ')}: ${stderr}`)
  }

  #curl(...args: readonly string[]): Promise<CommandResult> {
    const curl = ['curl', '--silent', '--show-error', '--fail', '--max-time', '5', '--header', `Host: ${DOMAIN}`]
    const [file, ...rest] = this.#world.setting.network.enterOutside([...curl, ...args])
    return runCommand(file, rest)
  }
}
