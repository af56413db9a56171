/** Writes site/pages, from which `npm run docs` makes the site. */
import { cpSync, mkdirSync, rmSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { createPages, createSidebar, IMAGES, OPENAPI, ROOT } from './pages.ts'

const directory = join(ROOT, 'site/pages')
const pages = createPages()
rmSync(directory, { recursive: true, force: true })
for (const [path, text] of pages) {
  mkdirSync(dirname(join(directory, path)), { recursive: true })
  writeFileSync(join(directory, path), text)
}
writeFileSync(join(directory, 'sidebar.json'), JSON.stringify(createSidebar(pages)))
cpSync(join(ROOT, IMAGES), join(directory, IMAGES), { recursive: true })
cpSync(join(ROOT, OPENAPI), join(directory, 'public/openapi.yaml'))
cpSync(join(ROOT, 'dashboard/icon.svg'), join(directory, 'public/icon.svg'))
