/** DNS challenges through the real acme.sh, with an imitation of Cloudflare's API in front of a real name server. */
// Needs: acme.sh curl
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { once } from 'node:events'
import { mkdirSync, readdirSync, writeFileSync } from 'node:fs'
import type { IncomingMessage } from 'node:http'
import { createServer } from 'node:https'
import { networkInterfaces } from 'node:os'
import { join } from 'node:path'
import { json } from 'node:stream/consumers'
import { after, test } from 'node:test'
import { runCommand } from '../../kit/cluster.ts'
import { Pebble, selfSigned } from '../../kit/pebble.ts'
import { AcmeLeader } from './acme-leader.ts'

const WILDCARD = '*.example.org'
const TOKEN = 'token-for-one-zone'

const pebble = new Pebble({ address: '127.0.0.1', records: [], requireBinding: true })
after(() => pebble[Symbol.asyncDispose]())
await pebble.start()

const file = (name: string): string => join(pebble.directory, name)
const pem = selfSigned('DNS:api.cloudflare.com')
writeFileSync(file('cloudflare.pem'), pem)
writeFileSync(file('hosts'), '127.0.0.1 localhost api.cloudflare.com\n')
assert.deepEqual(Object.keys(networkInterfaces()), ['lo'], 'this test needs a machine of its own')
execFileSync('mount', ['--bind', file('hosts'), '/etc/hosts'])
const TEMPORARY = file('temporary')
mkdirSync(TEMPORARY)

function changeZone(command: string, { name, content }: DnsRecord): void {
  for (const words of [
    ['zone-begin'],
    [command, `${name}.`, ...(command === 'zone-set' ? ['1'] : []), 'TXT', `"${content}"`],
    ['zone-commit'],
  ])
    execFileSync('knotc', ['--blocking', '--socket', file('knot.sock'), words[0]!, 'example.org', ...words.slice(1)])
}

interface DnsRecord {
  readonly id: string
  readonly name: string
  readonly content: string
}

const records = new Map<string, DnsRecord>()
const list = (result: readonly object[]) => ({
  result,
  success: true,
  result_info: { count: result.length, total_count: result.length },
})

/** Source: https://developers.cloudflare.com/api/resources/dns/subresources/records/ */
async function respond(request: IncomingMessage): Promise<object> {
  const { pathname, searchParams } = new URL(request.url ?? '', 'https://api.cloudflare.com')
  if (request.headers.authorization !== `Bearer ${TOKEN}`)
    return { success: false, errors: [request.headers.authorization] }
  if (pathname === '/client/v4/zones')
    return list(searchParams.get('name') === 'example.org' ? [{ id: 'zone', name: 'example.org' }] : [])
  if (request.method === 'GET')
    return list([...records.values()].filter(({ content }) => content === searchParams.get('content')))
  if (request.method === 'POST') {
    const record = { id: crypto.randomUUID(), ...((await json(request)) as Omit<DnsRecord, 'id'>) }
    changeZone('zone-set', record)
    records.set(record.id, record)
    return { result: record, success: true }
  }
  const record = records.get(pathname.split('/').at(-1)!)!
  changeZone('zone-unset', record)
  return { success: records.delete(record.id) }
}

/** The files in the temporary directory that had the token while the plugin ran. */
let leaks = ''
const api = createServer({ cert: pem, key: pem }, (request, response) => {
  void runCommand('grep', ['-rl', TOKEN, TEMPORARY]).then(async ({ stdout }) => {
    leaks += stdout
    response.end(JSON.stringify(await respond(request)))
  })
})
await once(api.listen(443, '127.0.0.1').unref(), 'listening')

test("acme.sh's plugin sets the record at Cloudflare, and the token reaches no file and no status", async () => {
  await using leader = await AcmeLeader.start(pebble)
  const others = `CA_BUNDLE=${file('cloudflare.pem')}\nTMPDIR=${TEMPORARY}`
  await leader.addSecret('bare', TOKEN)
  await leader.addSecret('wrong', `CF_Token=wrong\n${others}`)
  await leader.addSecret('right', `export CF_Token="${TOKEN}"\n${others}`)
  await assert.rejects(leader.enable({ dnsProvider: 'cloudflare' }), /such as dns_cf/)
  await assert.rejects(leader.enable({ dnsProvider: 'dns_cf', dnsSecret: 'bare' }), /NAME=value/)

  await leader.enable({ dnsProvider: 'dns_unknown', dnsSecret: 'wrong' })
  await leader.route(WILDCARD)
  await leader.until(WILDCARD, /dns_unknown is not a plugin of the installed acme.sh, which may be too old/)
  await leader.enable({ dnsProvider: 'dns_hetzner' })
  await leader.until(WILDCARD, /Hetzner has retired: use dns_hetznercloud/)
  await leader.enable({ dnsProvider: 'dns_cf' })
  await leader.until(WILDCARD, /dns_cf has failed: check the variables in --dns-secret, .* acme.sh is up to date$/)
  await leader.enable({ dnsSecret: 'right' })
  await leader.until(WILDCARD)
  assert.deepEqual([records.size, leaks, readdirSync(TEMPORARY)], [0, '', []])
})
