/**
 * Drives the dashboard with Debian's Chromium.
 *
 *     await using browser = await TestBrowser.start()
 *     using dashboard = await LocalDashboard.start(['-H', `unix://${manager.socket}`])
 *     const page = await browser.open(await dashboard.link())
 *     await page.goto(`${dashboard.origin}/#/services/web`)
 */
// Needs: chromium
import assert from 'node:assert/strict'
import { spawn, type ChildProcessByStdio } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import type { Readable, Writable } from 'node:stream'
import type { AxeResults } from 'axe-core'
import { chromium, type Browser, type BrowserContextOptions, type Locator, type Page } from 'playwright-core'
import { PRODUCT, ROOT, type TestHost } from './cluster.ts'
import type { TestUsers } from './users.ts'

/** Many test clusters share two CPUs in CI. */
const TIMEOUT_MS = 90_000
const AXE_RUNS = 3

/** A running `essaim dashboard`. */
export class LocalDashboard implements Disposable {
  origin = ''
  readonly #child: ChildProcessByStdio<Writable, Readable, Readable>
  readonly #lines: AsyncIterator<string, undefined>
  #errors = ''

  private constructor(flags: readonly string[], DOCKER_CONFIG: string) {
    const env = { ...process.env, DOCKER_CONFIG }
    this.#child = spawn(join(PRODUCT, 'bin/essaim'), [...flags, 'dashboard'], { env })
    this.#child.stderr.on('data', (chunk: Buffer) => (this.#errors += chunk.toString()))
    this.#lines = createInterface(this.#child.stdout)[Symbol.asyncIterator]()
  }

  /** @param flags the global flags of `essaim`, which choose the engine */
  static async start(flags: readonly string[], configDirectory = '/nonexistent'): Promise<LocalDashboard> {
    const dashboard = new LocalDashboard(flags, configDirectory)
    dashboard.origin = new URL(await dashboard.#nextLine()).origin
    return dashboard
  }

  /** Starts it in a TLS context with the certificate of a user that `users.add` has created. */
  static async startAs(users: TestUsers, user: string, manager?: TestHost): Promise<LocalDashboard> {
    const files = Object.entries(users.tls(user)).map(([name, content]: [string, Buffer]) => {
      users.write(`${user}-${name}.pem`, content)
      return `${name}=${join(users.directory, `${user}-${name}.pem`)}`
    })
    // The user's own context has an address that only the test's network reaches.
    const endpoint = [`host=tcp://127.0.0.1:${await users.port(manager)}`, ...files].join()
    await users.run('local', `docker context create ${user}-relayed --docker ${endpoint}`)
    return LocalDashboard.start(['--context', `${user}-relayed`], users.directory)
  }

  /** Returns a new one-time link. */
  link(): Promise<string> {
    this.#child.stdin.write('\n')
    return this.#nextLine()
  }

  async #nextLine(): Promise<string> {
    return (await this.#lines.next()).value ?? assert.fail(`essaim dashboard has ended: ${this.#errors}`)
  }

  [Symbol.dispose](): void {
    this.#child.kill()
  }
}

export class TestBrowser implements AsyncDisposable {
  /** The uncaught errors of all pages, and what the Content-Security-Policy has blocked. A test expects none. */
  readonly faults: string[] = []
  readonly #browser: Browser

  private constructor(browser: Browser) {
    this.#browser = browser
  }

  /** @param flags further flags of Chromium */
  static async start(flags: readonly string[] = []): Promise<TestBrowser> {
    const args = ['--disable-gpu', '--no-proxy-server', ...flags]
    return new TestBrowser(await chromium.launch({ executablePath: '/usr/bin/chromium', args, timeout: TIMEOUT_MS }))
  }

  /**
   * Opens a link in a new profile, and waits until the page shows something. Close it with `page.context().close()`.
   */
  async open(link: string, options: BrowserContextOptions = {}): Promise<Page> {
    const context = await this.#browser.newContext({ viewport: { width: 1440, height: 900 }, ...options })
    context.setDefaultTimeout(TIMEOUT_MS)
    context.on('weberror', (error) => this.faults.push(error.error().stack ?? error.error().message))
    context.on('console', (message) => {
      if (/Content Security Policy|Trusted/.test(message.text())) this.faults.push(message.text())
    })
    const page = await context.newPage()
    await page.goto(link)
    await page.locator('#root > *').first().waitFor({ state: 'attached' })
    return page
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#browser.close()
  }
}

export const click = (within: Page | Locator, role: 'link' | 'button', name: string): Promise<void> =>
  within.getByRole(role, { name, exact: true }).first().click()

/** Waits for a text, and says what the page shows instead if it does not come. */
export async function see(within: Page | Locator, text: string | RegExp): Promise<void> {
  try {
    await within.getByText(text).filter({ visible: true }).first().waitFor()
  } catch (error) {
    const page = 'page' in within ? within.page() : within
    throw new Error(`"${String(text)}" is not in:\n${await page.locator('body').innerText()}`, { cause: error })
  }
}

/** Returns one line for each element of the page that breaks a rule of axe: WCAG 2.2 AA and good practice. */
export async function findViolations(page: Page): Promise<readonly string[]> {
  // Pages are live, so axe may catch one in the middle of a change. A real violation is there in every run.
  for (let run = 1; ; run += 1) {
    await page.getByRole('heading', { level: 1, includeHidden: true }).waitFor()
    await page.locator('.loading').first().waitFor({ state: 'detached' })
    const found = await runAxe(page)
    if (found.length === 0 || run === AXE_RUNS) return found
  }
}

async function runAxe(page: Page): Promise<readonly string[]> {
  if (await page.evaluate('typeof axe === "undefined"'))
    await page.evaluate(readFileSync(join(ROOT, 'node_modules/axe-core/axe.min.js'), 'utf8'))
  const violations = await page.evaluate<AxeResults['violations']>(
    'axe.run({ preload: false, resultTypes: ["violations"] }).then(({ violations }) => violations)',
  )
  return violations.flatMap(({ id, nodes }) => nodes.map((node) => `${id}: ${node.html} ${node.failureSummary ?? ''}`))
}
