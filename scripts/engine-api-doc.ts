/**
 * Writes docs/reference/engine-api.md from the tables of routes and fields. With `--check`, fails if the file is out of
 * date.
 */
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { REQUESTS, type RequestTable } from '../src/api/fields/index.ts'
import { DOCKER_ROUTES } from '../src/api/known-routes.ts'
import { NEWEST_API_VERSION, OLDEST_API_VERSION } from '../src/api/router.ts'

const FILE = join(import.meta.dirname, '../docs/reference/engine-api.md')

const VERSIONS = readFileSync(join(import.meta.dirname, 'engine-api-versions.md'), 'utf8')

const INTRODUCTION = `# The Engine API

Written by \`scripts/engine-api-doc.ts\` from the tables in \`src/api\`; do not edit it by hand.

essaimd serves the Docker Engine API, versions 1.${String(OLDEST_API_VERSION)} to 1.${String(NEWEST_API_VERSION)}, on every socket that it listens on. A path without a version means the
newest. An error is \`{"message": …}\` with the status of its class. A route that is known but not served responds with 501 and names
itself; any other path responds with 404.

This page lists Docker's routes. [openapi.yaml](openapi.yaml) describes those that only Essaim has, such as releases and backups, with their
roles, requests and replies. Open it in a viewer for OpenAPI 3.1, or generate a client from it.

A client has 60 s to send the headers, and 60 s for a JSON body. After that it gets 408. An archive may pause for 10 minutes.
Attached streams, followed logs, events and idle connections have no timeout.

All sockets together accept 4,096 connections. At this limit, a new connection replaces the longest idle one, or gets 503 if all are busy.
Streams (attach, exec, wait, events, logs, stats, archives, images) cannot use the last 64 connections, so \`ps\` and \`stop\` still work.

Attach, exec, \`/session\` and \`/grpc\` hijack the connection after the request, as dockerd does: with \`101 UPGRADED\` for clients that
send \`Upgrade\`, with \`200 OK\` for others.

\`PUT /containers/{id}/archive\` also accepts \`keepOwners=1\`: replaced files and existing directories then keep their owners.

The tables below list the fields of each request. Names are case-insensitive, and types are checked. As in dockerd, unknown fields and
fields of later API versions are ignored. Setting a refused field causes an error that names it. One test
checks the effects in each table, except where a row names another.
`

function tableOf(name: string, { fields, test }: RequestTable): string {
  const rows = fields.map((field) => {
    const effect = field.refused === undefined ? field.effect : `refused: ${field.refused}`
    const since = field.since === undefined ? '' : ` (1.${String(field.since)})`
    return `| \`${field.path}\`${since} | ${field.kind} | ${effect.replaceAll('|', '\\|')} | ${field.test ?? ''} |`
  })
  const head = ['| field | type | effect | other test |', '|---|---|---|---|']
  return [`## ${name}`, '', `Test: ${test}`, '', ...head, ...rows, ''].join('\n')
}

export function engineApiDoc(): string {
  const routes = ['## Routes', '', ...DOCKER_ROUTES.map((route) => `- \`${route}\``), ''].join('\n')
  return [
    INTRODUCTION,
    VERSIONS,
    ...Object.entries(REQUESTS).map(([name, table]) => tableOf(name, table)),
    routes,
  ].join('\n')
}

if (import.meta.main) {
  if (process.argv.includes('--check')) {
    if (readFileSync(FILE, 'utf8') !== engineApiDoc()) {
      console.error('docs/reference/engine-api.md is out of date: run scripts/engine-api-doc.ts')
      process.exitCode = 1
    }
  } else writeFileSync(FILE, engineApiDoc())
}
