import assert from 'node:assert/strict'
import { test } from 'node:test'
import { canonicalName, parseReference } from '../../../../src/shared/syntax/image-name.ts'
import {
  canonical,
  isSameImage,
  listedImage,
  registryOf,
  repositoryOf,
  splitReference,
} from '../../../../src/shared/syntax/image-reference.ts'

const DIGEST = `sha256:${'a'.repeat(64)}`

test('all spellings of an official image name one repository', () => {
  for (const name of ['postgres', 'library/postgres', 'docker.io/postgres', 'index.docker.io/library/postgres']) {
    assert.equal(canonical(name), 'docker.io/library/postgres')
    assert.equal(canonicalName(parseReference(name)), 'docker.io/library/postgres')
    assert.ok(isSameImage(name, 'postgres:latest'), name)
    assert.equal(listedImage(`${name}:17@${DIGEST}`), 'postgres:17')
  }
  assert.ok(!isSameImage('quay.io/postgres', 'postgres'))
})

test('the port of a registry is no tag', () => {
  assert.equal(repositoryOf(`host:5000/web:1@${DIGEST}`), 'host:5000/web')
  assert.equal(registryOf('host:5000/web'), 'host:5000')
  assert.equal(registryOf('web:5000'), 'docker.io')
  assert.deepEqual(splitReference('host:5000/web'), { name: 'host:5000/web', tag: '' })
  assert.equal(listedImage(`host:5000/web@${DIGEST}`), `host:5000/web@${DIGEST}`)
})
