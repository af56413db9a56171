import assert from 'node:assert/strict'
import { test } from 'node:test'
import { findDatabaseServer, type ContainerCommand } from '../../../src/service-spec/databases.ts'

const SCRIPTS: Readonly<Record<string, string>> = {
  '/start.sh': '#!/bin/sh\nchown -R postgres /data\nexec gosu postgres postgres \\\n  -D /data/pg\n',
  '/wrap.sh': '#!/bin/sh\n# postgres is started below\nexec "$@"\n',
  '/backup.sh': '#!/bin/sh\ncase $1 in\npostgres) pg_dump -h "$@" ;;\nesac\n',
  '/loop.sh': '#!/bin/sh\n/loop.sh\n',
}
const OFFICIAL = ['docker-entrypoint.sh', 'postgres']
const DEFAULT = '/var/lib/postgresql/data'

const find = (launch: Partial<ContainerCommand>) =>
  findDatabaseServer({ image: 'app', command: [], args: [], env: [], readScript: (path) => SCRIPTS[path], ...launch })

const SERVERS: readonly (readonly [string, Partial<ContainerCommand>, string, string])[] = [
  ['the official image', { image: 'postgres:15@sha256:ab' }, 'postgres', DEFAULT],
  ['a variant in another registry', { image: 'host:5000/pgvector/pgvector:pg17' }, 'postgres', DEFAULT],
  ['options instead of a command', { image: 'postgres', args: ['-c', 'fsync=on'] }, 'postgres', DEFAULT],
  ['an image with another name', { imageCommand: OFFICIAL, env: ['PGDATA=/pg'] }, 'postgres', '/pg'],
  ['such an image with options', { imageCommand: OFFICIAL, args: ['-D', '/pg'] }, 'postgres', '/pg'],
  ['a shell', { command: ['sh', '-ec', 'id; A=1 exec docker-entrypoint.sh postgres'] }, 'postgres', DEFAULT],
  ['a script', { imageCommand: ['/start.sh'] }, 'postgres', '/data/pg'],
  ['a script that runs its arguments', { command: ['/wrap.sh'], args: ['mongod'] }, 'mongodb', '/data/db'],
  ['an init process', { command: ['tini', '-g', '--', '/usr/sbin/mysqld', '--datadir=/my'] }, 'mysql', '/my'],
  ['a configuration file', { image: 'valkey/valkey', args: ['/etc/valkey.conf'] }, 'redis', '/data'],
]

for (const [what, launch, kind, folder] of SERVERS)
  test(`a database server and its folder are recognised with ${what}`, () => {
    const server = find(launch)
    assert.deepEqual([server?.database.kind, server?.folders[0]], [kind, folder])
  })

const OTHERS: readonly (readonly [string, Partial<ContainerCommand>])[] = [
  ['a dump', { image: 'postgres', imageCommand: OFFICIAL, args: ['pg_dump', '-U', 'postgres', 'postgres'] }],
  ['a loop of dumps', { image: 'postgres', command: ['sh', '-c', 'while :; do gosu postgres pg_dumpall; done'] }],
  ['a backup script', { image: 'postgres', command: ['/backup.sh', 'postgres'] }],
  ['a script that calls itself', { command: ['/loop.sh'] }],
  ['a message about the server', { args: ['sh', '-c', 'echo "waiting (postgres is not ready)"; sleep 9'] }],
  ['a reload', { image: 'postgres', args: ['pg_ctl', 'reload'] }],
  ['an exporter', { image: 'prometheuscommunity/postgres-exporter' }],
  ['a sentinel', { image: 'redis', args: ['redis-server', '/etc/sentinel.conf', '--sentinel'] }],
  ['a web server', { image: 'nginx', imageCommand: ['/docker-entrypoint.sh', 'nginx', '-g', 'daemon off;'] }],
]

for (const [what, launch] of OTHERS) test(`${what} is no database server`, () => assert.equal(find(launch), undefined))
