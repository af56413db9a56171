/** Bundles dashboard/ for browsers. `src/api/dashboard/files.ts` serves the result. */
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { basename, join } from 'node:path'
import { gzipSync } from 'node:zlib'
import { build, type Metafile } from 'esbuild'
import { formatLicences, listBundledPackages } from './bundled-packages.ts'
import { NO_ZOD } from './no-zod.ts'

const SOURCE = join(import.meta.dirname, '../dashboard')
const MAIN = 'src/main.tsx'

/** Writes every file compressed, as NAME.gz. The names of the assets contain a hash of their content. */
export async function buildDashboard(target: string): Promise<Metafile> {
  const { outputFiles, metafile } = await build({
    absWorkingDir: SOURCE,
    entryPoints: [MAIN, 'icon.svg'],
    outdir: 'assets',
    publicPath: '/assets',
    entryNames: '[name]-[hash]',
    chunkNames: '[name]-[hash]',
    loader: { '.svg': 'copy', '.woff2': 'file' },
    target: ['chrome122', 'firefox131', 'safari18'],
    format: 'esm',
    plugins: [NO_ZOD],
    bundle: true,
    splitting: true,
    minify: true,
    metafile: true,
    write: false,
    logLevel: 'warning',
  })
  const tags = formatTags(metafile)
  const write = (name: string, content: Uint8Array | string): void =>
    writeFileSync(join(target, `${name}.gz`), gzipSync(content))
  mkdirSync(target, { recursive: true })
  // The main style sheet also has the styles of the modules that are loaded later.
  for (const { path, contents } of outputFiles)
    if (!path.endsWith('.css') || tags.includes(basename(path))) write(basename(path), contents)
  write('index.html', readFileSync(join(SOURCE, 'index.html'), 'utf8').replace('<!-- assets -->', tags))
  write('licences.txt', formatLicences(listBundledPackages(metafile)))
  return metafile
}

function formatTags({ outputs }: Metafile): string {
  const [script, main] = Object.entries(outputs).find(([, { entryPoint }]) => entryPoint === MAIN)!
  const icon = Object.keys(outputs).find((path) => basename(path).startsWith('icon-'))!
  const imported = main.imports.filter(({ kind }) => kind === 'import-statement')
  const toUrl = (path: string): string => `/assets/${basename(path)}`
  return [
    `<link rel="icon" href="${toUrl(icon)}" />`,
    `<link rel="stylesheet" href="${toUrl(main.cssBundle!)}" />`,
    ...imported.map(({ path }) => `<link rel="modulepreload" href="${toUrl(path)}" />`),
    `<script type="module" src="${toUrl(script)}"></script>`,
  ].join('\n    ')
}
