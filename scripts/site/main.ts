/** Writes site/pages, from which `npm run docs` makes the site. */
import { cpSync, mkdirSync, rmSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { createPages, createSidebar, IMAGES, OPENAPI, ROOT } from './pages.ts'

const folder = join(ROOT, 'site/pages')
const pages = createPages()
rmSync(folder, { recursive: true, force: true })
for (const [path, text] of pages) {
  mkdirSync(dirname(join(folder, path)), { recursive: true })
  writeFileSync(join(folder, path), text)
}
writeFileSync(join(folder, 'sidebar.json'), JSON.stringify(createSidebar(pages)))
cpSync(join(ROOT, IMAGES), join(folder, IMAGES), { recursive: true })
cpSync(join(ROOT, OPENAPI), join(folder, 'public/openapi.yaml'))
cpSync(join(ROOT, 'dashboard/icon.svg'), join(folder, 'public/icon.svg'))
