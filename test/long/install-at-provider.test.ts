/**
 * Follows the README and docs/guides/providers.md from a bare server to HTTPS, an upload and a restored backup. All
 * quirks of test/kit/provider.ts are on together. The cases build on each other.
 */
// Needs: weed pebble knotd
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { after, before, beforeEach, test } from 'node:test'
import { RECOVERY_PAGE } from '../kit/backup-cluster.ts'
import { eventually, ROOT } from '../kit/cluster.ts'
import { createFreshCheckout, type FreshCheckout } from '../kit/fresh-checkout.ts'
import { commandsOf } from '../kit/page.ts'
import { HAS_GUEST, MIRROR, Provider, R2 } from '../kit/provider.ts'
import { TIMEOUT_MS } from '../kit/systemd-machine.ts'

const FIRST = '192.0.2.11'
const SECOND = '192.0.2.12'
const README = commandsOf(join(ROOT, 'README.md'))
const GUIDE = commandsOf(join(ROOT, 'docs/guides/providers.md'))
const TARGET = `s3:https://${R2.host}/backups`
const CURL = 'curl --silent --show-error --fail --max-time 300 --cacert edge.crt'

const PROJECT = {
  Dockerfile: 'FROM scratch\nADD files.tar /\nCOPY upload /www/cgi-bin/\nENV PATH=/bin\n',
  upload: `#!/bin/sh
busybox head -c "$CONTENT_LENGTH" >/www/uploads/photo
printf 'Content-Type: text/plain\\r\\n\\r\\n%s from %s' "$HTTP_X_FORWARDED_PROTO" "$HTTP_X_REAL_IP"
`,
  'compose.yaml': `services:
  web:
    build: .
    command: httpd -f -p 80 -h /www
    init: true
    volumes: [uploads:/www/uploads]
    labels:
      traefik.http.routers.shop.rule: Host(\`shop.example.org\`) || Host(\`direct.example.org\`)
      traefik.http.routers.shop.tls: 'true'
      traefik.http.services.shop.loadbalancer.server.port: 80
volumes: { uploads: {} }
`,
}

let provider: Provider
let checkout: FreshCheckout
const running = new Set([FIRST, SECOND])

/** Runs a script on the laptop, shows its output, and asserts that it succeeds. */
async function laptop(script: string): Promise<string> {
  const keys = `AWS_ACCESS_KEY_ID=${R2.accessKey} AWS_SECRET_ACCESS_KEY=${R2.secretKey}`
  const { status, stdout } = await provider.try(`export PATH='${checkout.root}/bin':$PATH ${keys}\n${script}`)
  console.log(`${new Date().toISOString().slice(11, 19)} $ ${script}\n${stdout}`)
  const journal = 'journalctl --no-pager --lines 30 --unit essaimd | cut -c 8-330'
  for (const address of status === 0 ? [] : running) console.log(await provider.ssh(address, journal))
  assert.equal(status, 0, script)
  return stdout.trim()
}

const until = (script: string): Promise<boolean> =>
  eventually(script, async () => (await provider.try(`sleep 1; ${script}`)).status === 0, TIMEOUT_MS)

/** Runs the fix that `system check` prints for the ports of the ingress. */
async function openFirewall(address: string): Promise<void> {
  const [check = ''] = GUIDE.get('Check the server') ?? []
  const findFix = async () => /iptables -I INPUT .*? save/.exec(await provider.ssh(address, check))?.[0]
  await provider.ssh(address, await eventually('the warning', findFix, TIMEOUT_MS))
}

const assertPhoto = (): Promise<string> => laptop(`${CURL} https://shop.example.org/uploads/photo | cmp - photo`)

before(async () => {
  provider = await Provider.start(2)
  checkout = createFreshCheckout(provider.all.directory)
  provider.setCdn(FIRST, 'full')
  for (const [name, text] of Object.entries(PROJECT)) provider.all.write(`shop/${name}`, text, 0o755)
  await laptop(`${ROOT}/deploy/examples/demo-image.sh --tar shop/files.tar; head -c 20000000 /dev/urandom >photo`)
})
// An emulated machine's clock counts instructions, and falls behind. S3 and certificates need the right time.
beforeEach(async () => {
  if (HAS_GUEST && running.has(FIRST)) await provider.ssh(FIRST, `date --set @${Date.now() / 1_000}`)
})
after(() => provider[Symbol.asyncDispose]())

test("the README's command installs everything on a server without recommendations", async () => {
  await provider.ssh(FIRST, '! command -v haproxy && ! command -v crun && ! command -v rclone')
  const [init = ''] = README.get('Install it') ?? []
  assert.match(await laptop(`cd '${checkout.root}'; ${init}`), /is the first manager/)
})

test('a project gets its certificate through a CDN that redirects, once the firewall is open', async () => {
  const [enable = ''] = GUIDE.get('Put Cloudflare in front') ?? []
  await laptop(`${enable} --acme-directory ${provider.pebble.directoryUrl} --acme-ca ${provider.pebble.caFile}`)
  await openFirewall(FIRST)
  await laptop('cd shop; essaim stack deploy shop')
  provider.setCdn(FIRST, 'strict')
  await until(`${CURL} https://shop.example.org/`)
})

test('an upload arrives with its scheme and visitor in each mode of the CDN, without a redirect loop', async () => {
  for (const mode of ['flexible', 'strict'] as const) {
    provider.setCdn(FIRST, mode)
    const upload = `${CURL} --interface 192.0.2.1 --data-binary @photo https://shop.example.org/cgi-bin/upload`
    assert.equal(await laptop(upload), 'https from 192.0.2.1')
    await assertPhoto()
  }
})

test('a container reaches the internet through the slow resolver and the final REJECT rule', async () => {
  assert.match(
    await laptop(`essaim exec shop_web.1 wget -q -O - ${MIRROR}/${FIRST}/Packages | head -n 1`),
    /^Package: /,
  )
  if (HAS_GUEST) assert.match(await laptop('essaim exec shop_web.1 cat /proc/self/attr/current'), /\(enforce\)/)
})

test('backups go to R2, and bring a deleted upload back', async () => {
  await provider.createBucket()
  const [enable = '', now = ''] = GUIDE.get('Back up to R2') ?? []
  const report = await laptop(`${enable.replace(/s3:\S+/, TARGET)} --ca-cert edge.crt`)
  provider.all.write('recovery-key', /ESSAIM-1\S+/.exec(report)?.[0] ?? '')
  assert.match(await laptop(now), /shop_uploads on m1: backed up/)
  // The emulated clock falls behind, and S3 refuses requests that are 15 minutes old.
  if (HAS_GUEST) await provider.ssh(FIRST, `date --set @${Math.round(Date.now() / 1_000)}`)
  await laptop('essaim exec shop_web.1 busybox rm /www/uploads/photo; essaim backup restore shop_uploads')
  await assertPhoto()
})

test('after the loss of the server, another one serves the upload, and the printed commands finish the move', async () => {
  await provider.all.machines[0]!.powerOff()
  running.delete(FIRST)
  await laptop(`cat '${checkout.root}'/out/essaim_*.deb | ssh root@${SECOND} 'cat >/tmp/essaim.deb'`)
  await provider.ssh(SECOND, 'apt-get update; DEBIAN_FRONTEND=noninteractive apt-get install --yes /tmp/essaim.deb')
  const [restore = ''] = RECOVERY_PAGE.get('Restore a cluster from its backups') ?? []
  const command = restore.replace('TARGET', TARGET).replace('ADDRESS', SECOND)
  const report = await laptop(`DOCKER_HOST=ssh://root@${SECOND} ${command} --region auto --ca-cert edge.crt`)
  assert.match(
    report,
    /record of direct\.example\.org still points to 192\.0\.2\.11 \(m1\); change it to 192\.0\.2\.12/,
  )
  assert.match(report, /record of shop\.example\.org points to .* if that is a CDN/)

  await laptop(/the context \S+ still points .* run "(.*)"/.exec(report)?.[1] ?? assert.fail(report))
  await openFirewall(SECOND)
  provider.setCdn(SECOND, 'strict')
  await assertPhoto()
  await laptop(/essaim backup enable --take-over/.exec(report)?.[0] ?? assert.fail(report))
  await laptop('essaim backup now shop_uploads')
})
