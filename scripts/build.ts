/**
 * Bundles the commands and the threads into dist/, and prints how long it took. There is no watch mode, because tests
 * run from the source.
 */
import { execFileSync, spawnSync } from 'node:child_process'
import { existsSync, readdirSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { build, type BuildOptions, type Metafile, type Plugin } from 'esbuild'
import { MANAGER_NODE_FLAGS } from '../src/daemon/manager/launch.ts'
import { buildDashboard } from './build-dashboard.ts'
import { formatLicences, listBundledPackages, type BundledPackages } from './bundled-packages.ts'
import { NO_ZOD } from './no-zod.ts'

const root = join(import.meta.dirname, '..')

/**
 * Maps the name of each output file to its source. Each thread is a separate bundle, so that it only loads what it
 * needs.
 */
const ENTRIES: Readonly<Record<string, string>> = {
  essaimd: 'src/daemon/main.ts',
  manager: 'src/daemon/manager/process.ts',
  'raft-thread': 'src/manager/raft/thread.ts',
  'overlay-thread': 'src/overlay/thread.ts',
  'metrics-thread': 'src/monitoring/history/metrics/thread.ts',
  'heartbeat-thread': 'src/worker/agent/heartbeat-thread.ts',
  'history-thread': 'src/monitoring/history/thread.ts',
  'log-job': 'src/monitoring/history/logs/process.ts',
  'git-job': 'src/stacks/git/project/process.ts',
  'copy-job': 'src/runtime/copy-jobs/process.ts',
  'file-job': 'src/runtime/file-jobs/process.ts',
}

/**
 * The client is a single CommonJS file. As an ECMAScript module, an import of node:http would load all of undici.
 * Modules in the file are evaluated when a command first imports them.
 */
const CLIENT = 'src/cli/main.ts'
/**
 * Enables V8's compile cache, so that the next start need not compile the code again. The cache is in the build's own
 * directory, where no other user can write.
 */
const CLIENT_ENTRY = `require('node:module').enableCompileCache(require('node:path').join(__dirname, 'compile-cache'))\nrequire('./essaim-client.cjs')\n`

/**
 * Loads Node's HTTP modules with `require` in the daemons. An import statement reads all exports of a module. Some
 * exports of node:http load all of undici when they are read. This takes 0.1 s of CPU time in each process and thread.
 */
const LAZY_HTTP: Plugin = {
  name: 'lazy-http',
  setup({ onResolve, onLoad }) {
    onResolve({ filter: /^(?:node:)?https?$/ }, ({ kind, path }) =>
      kind === 'require-call' ? { path, external: true } : { path, namespace: 'required' },
    )
    onLoad({ filter: /^/, namespace: 'required' }, ({ path }) => ({
      contents: `module.exports = require(${JSON.stringify(path)})`,
      loader: 'js',
    }))
  },
}

/**
 * tsyringe, which the X.509 library uses, throws unless reflect-metadata has run. The order of our imports cannot
 * ensure that here, because shared code moves into a chunk that runs before its importers.
 */
const REFLECT_FIRST: Plugin = {
  name: 'reflect-first',
  setup({ onLoad }) {
    onLoad({ filter: /tsyringe.dist.cjs.index\.js$/ }, ({ path }) => ({
      contents: `require('reflect-metadata');${readFileSync(path, 'utf8')}`,
    }))
  },
}

const NO_WS_ADDONS = { 'process.env.WS_NO_BUFFER_UTIL': '"1"', 'process.env.WS_NO_UTF_8_VALIDATE': '"1"' }

const started = performance.now()
const dist = join(root, 'dist')
// Build into a separate directory, so that a failed build does not break the last successful one.
const staged = join(root, `dist.${process.pid}`)
const missing = [...Object.values(ENTRIES), CLIENT].filter((source) => !existsSync(join(root, source)))
if (missing.length > 0) throw new Error(`no such entry: ${missing.join(', ')}`)
const shared: BuildOptions = {
  absWorkingDir: root,
  bundle: true,
  platform: 'node',
  target: 'node26',
  sourcemap: true,
  minifySyntax: true,
  logLevel: 'warning',
}
const [daemons, client, dashboard] = await Promise.all([
  buildDaemons(),
  buildClient(),
  buildDashboard(join(staged, 'dashboard')),
]).catch((error: unknown) => {
  rmSync(staged, { recursive: true, force: true })
  throw error
})
const bundled: BundledPackages = {
  daemons: listBundledPackages(daemons),
  client: listBundledPackages(client),
  dashboard: listBundledPackages(dashboard),
}
writeFileSync(join(staged, 'bundled.json'), `${JSON.stringify(bundled)}\n`)
writeFileSync(join(staged, 'licences.txt'), formatLicences([...bundled.daemons, ...bundled.client]))
writeFileSync(join(staged, 'build.json'), `${JSON.stringify(buildFacts())}\n`)
rmSync(dist, { recursive: true, force: true })
renameSync(staged, dist)
warmClient()
if (process.platform === 'linux') warmDaemons()
console.log(`built dist/ in ${Math.round(performance.now() - started)} ms`)

async function buildDaemons(): Promise<Metafile> {
  const { metafile } = await build({
    ...shared,
    metafile: true,
    entryPoints: Object.entries(ENTRIES).map(([out, source]) => ({ in: source, out })),
    outdir: staged,
    splitting: true,
    format: 'esm',
    // Native modules look for their binaries in their own directory.
    external: ['koffi', 'level'],
    plugins: [LAZY_HTTP, REFLECT_FIRST],
    // Bundled CommonJS modules call `require` for Node's own modules.
    banner: {
      js: "import { createRequire as __createRequire } from 'node:module'; const require = __createRequire(import.meta.url);",
    },
    define: NO_WS_ADDONS,
  })
  return metafile
}

async function buildClient(): Promise<Metafile> {
  const { metafile } = await build({
    ...shared,
    metafile: true,
    entryPoints: [{ in: CLIENT, out: 'essaim-client' }],
    outdir: staged,
    format: 'cjs',
    plugins: [NO_ZOD],
    outExtension: { '.js': '.cjs' },
    minifyWhitespace: true,
    define: { 'import.meta.dirname': '__dirname', ...NO_WS_ADDONS },
  })
  writeFileSync(join(staged, 'essaim.cjs'), CLIENT_ENTRY)
  return metafile
}

/**
 * Starts the client once to write the compile cache. The command fails because there is no engine, but it loads most of
 * the code that all commands share.
 */
function warmClient(): void {
  spawnSync(process.execPath, ['--', join(dist, 'essaim.cjs'), '--host', 'unix:///nonexistent', 'ps'], {
    stdio: 'ignore',
  })
}

/**
 * Starts each daemon program once to write the compile cache. Each ends immediately, because its configuration or
 * parent thread is missing. Then loads the modules that the programs load later.
 */
function warmDaemons(): void {
  const load = (...args: readonly string[]): unknown =>
    spawnSync(process.execPath, [...MANAGER_NODE_FLAGS, ...args], {
      cwd: dist,
      stdio: 'ignore',
      env: { ...process.env, NODE_COMPILE_CACHE: join(dist, 'compile-cache') },
    })
  for (const entry of Object.keys(ENTRIES)) load(`${entry}.js`, '--version')
  const parts = readdirSync(dist).filter((name) => name.endsWith('.js') && !(name.slice(0, -3) in ENTRIES))
  load('--input-type=module', '--eval', parts.map((name) => `import './${name}'`).join('\n'))
}

/**
 * Returns the commit and its time, for `docker version`. Uses the commit's time, so that two builds of one commit are
 * identical.
 */
function buildFacts(): { readonly commit: string; readonly builtAt: string } {
  try {
    const [commit = '', builtAt = ''] = execFileSync('git', ['-C', root, 'show', '-s', '--format=%h %cI', 'HEAD'], {
      encoding: 'utf8',
      stdio: ['ignore', 'pipe', 'ignore'],
    })
      .trim()
      .split(' ')
    return { commit, builtAt }
  } catch {
    // The source is not a git checkout.
    return { commit: 'unknown', builtAt: '' }
  }
}
