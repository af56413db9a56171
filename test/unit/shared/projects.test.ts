/** Another checkout of a project is told from another project. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { isOtherProject, markService } from '../../../src/shared/releases/projects.ts'

const DATABASE = [
  markService('db', 'postgres:17'),
  'volume pgdata',
  ...['USER', 'PASSWORD', 'DB'].map((name) => `variable POSTGRES_${name}`),
]

const withApp = (Folder: string, image?: string) => ({ Folder, Marks: [markService('app', image), ...DATABASE] })

const WIKI = withApp('wiki', 'registry.test:5000/wiki:2')

test('an application with another image is another project, although it uses the same database', () => {
  assert.ok(isOtherProject(WIKI, withApp('tracker', 'registry.test:5000/tracker:2')))
})

test('a second checkout may have another tag or registry, or build the image', () => {
  for (const image of ['registry.test:5000/wiki:3', 'registry.test:5000/wiki', 'mirror.test/wiki:2', 'wiki', undefined])
    assert.ok(!isOtherProject(WIKI, withApp('wiki-copy', image)), image)
})

test('a project may change an image in its own directory', () => {
  assert.ok(!isOtherProject(WIKI, withApp('wiki', 'registry.test:5000/fork:2')))
})
