/**
 * Writes a software bill of materials in the CycloneDX format for each package with programs. Build first.
 *
 *     node deploy/package/sbom.ts DIRECTORY
 *
 * `npm sbom` cannot tell what a package contains: the dashboard bundles development dependencies, and the client only a
 * few of the others.
 */
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { BundledPackages } from '../../scripts/bundled-packages.ts'
import { ARCHITECTURES, listModules, type Manifest } from './modules.ts'

const ROOT = join(import.meta.dirname, '../..')

interface Component {
  readonly type: 'application' | 'library'
  readonly name: string
  readonly version: string
  readonly licenses: readonly { readonly expression: string }[]
  readonly purl: string
  readonly cpe?: string
}

const readJson = (...path: readonly string[]): unknown => JSON.parse(readFileSync(join(ROOT, ...path), 'utf8'))
const readManifest = (directory: string): Manifest => readJson(directory, 'package.json') as Manifest

const out = process.argv[2]
if (out === undefined) throw new Error('usage: sbom.ts DIRECTORY')
const product = readManifest('.')
const bundled = readJson('dist/bundled.json') as BundledPackages
const inClient = [...bundled.client, ...bundled.dashboard].map(readManifest)
mkdirSync(out, { recursive: true })
writeFileSync(join(out, `essaim-${product.version}.tgz.cdx.json`), formatBill(inClient))
for (const architecture of ARCHITECTURES) {
  const packages = [...inClient, ...bundled.daemons.map(readManifest), ...listModules(ROOT, architecture)]
  writeFileSync(join(out, `essaim_${product.version}_${architecture}.deb.cdx.json`), formatBill(packages))
}

/** Leaves out the time and the serial number, so that two builds of one commit are identical. */
function formatBill(packages: readonly Manifest[]): string {
  const unique = new Map(packages.map(toComponent).map((component) => [component.purl, component]))
  const bill = {
    bomFormat: 'CycloneDX',
    specVersion: '1.6',
    version: 1,
    metadata: { component: toApplication(product) },
    components: [...unique.keys()].sort().map((purl) => unique.get(purl)),
  }
  return `${JSON.stringify(bill, undefined, 2)}\n`
}

function toComponent(manifest: Manifest): Component {
  const { name, version } = manifest
  // Scanners know the advisories of Node.js under this name, and not under that of its npm package.
  if (name === 'node') return { ...toApplication(manifest), cpe: `cpe:2.3:a:nodejs:node.js:${version}:*:*:*:*:*:*:*` }
  return { ...toApplication(manifest), type: 'library', purl: `pkg:npm/${name.replace('@', '%40')}@${version}` }
}

function toApplication({ name, version, license }: Manifest): Component {
  const licenses = license === undefined ? [] : [{ expression: license }]
  return { type: 'application', name, version, licenses, purl: `pkg:generic/${name}@${version}` }
}
