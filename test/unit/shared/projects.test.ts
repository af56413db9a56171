/** Whether a local project is the one that a release has recorded. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { isSameProject } from '../../../src/shared/releases/projects.ts'

const SERVICES = ['service web ', 'service db postgres', 'service cache redis', 'service worker ']
const BLOG = { Folder: 'blog', Marks: [...SERVICES, 'volume posts', 'variable BLOG_URL'] }

test('another checkout is the same project, also with extra files', () => {
  assert.equal(isSameProject(BLOG, { Folder: 'blog-2', Marks: [...BLOG.Marks, 'file node_modules'] }), true)
})

test('equal services do not make two projects the same', () => {
  assert.equal(isSameProject(BLOG, { Folder: 'shop', Marks: SERVICES }), false)
  assert.equal(isSameProject(BLOG, { Folder: 'shop', Marks: [...SERVICES, 'volume orders', 'variable TAX'] }), false)
})
