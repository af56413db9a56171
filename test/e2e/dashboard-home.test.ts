/** A deployer looks at the home page of a stack in Chromium. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { findViolations, LocalDashboard, TestBrowser } from '../kit/browser.ts'
import { eventually, TestCluster } from '../kit/cluster.ts'
import { TestUsers } from '../kit/users.ts'

/** The route for `/reset` leads to a service without tasks, so its requests fail. */
const toComposeFile = (host: string): string => `services:
  web:
    image: shop:1
    labels: { traefik.http.routers.shop.rule: "Host(\`${host}\`)" }
  accounts:
    image: shop:1
    labels: { traefik.http.routers.reset.rule: "Host(\`${host}\`) && PathPrefix(\`/reset\`)" }
    deploy: { replicas: 0 }
  db:
    image: shop:1
    volumes: ['data:/data']
  report:
    image: shop:1
    command: echo report sent
    deploy: { labels: { essaim.schedule: '0 3 29 2 *' } }
volumes: { data: {} }
`

test("a stack's page shows its site, traffic, failed requests, data and logs, runs a job, and stops the stack", async () => {
  await using cluster = await TestCluster.start({ name: 'e2home', hosts: ['m1'] })
  const { address } = cluster.host('m1')
  using users = new TestUsers(cluster, cluster.host('m1'))
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage('shop:1')])
  users.write('compose.yaml', toComposeFile(address))
  await users.run('local', 'essaim api enable; essaim http enable; essaim stack deploy shop')
  await users.add('dev', '--role deployer --stack shop', `--domain ${address} --image shop`)
  await eventually('a failed request', async () => {
    await cluster.curl(`http://${address}/`)
    await cluster.curl(`http://${address}/reset/x7Gq9Zp?key=secret`)
    return (await users.run('dev', 'essaim http errors shop')).includes('/reset/*')
  })
  await assert.rejects(users.run('dev', 'essaim http errors bank'), /may not read the requests of the stack bank/)

  await using browser = await TestBrowser.start()
  using dashboard = await LocalDashboard.startAs(users, 'dev')
  const page = await browser.open(await dashboard.link(), { reducedMotion: 'reduce' })
  const applications = page.getByRole('table', { name: 'Applications' })
  for (const name of [`http://${address}`, 'Release 1']) await applications.getByRole('link', { name }).waitFor()
  assert.deepEqual(await findViolations(page), [])
  await applications.getByRole('link', { name: 'shop', exact: true }).click()
  await page.getByRole('heading', { name: 'shop', level: 1 }).waitFor()
  await page.getByRole('link', { name: `http://${address}`, exact: true }).waitFor()
  await page.getByRole('button', { name: 'Run now' }).click()
  await page.getByRole('dialog').getByRole('button', { name: 'Run now' }).click()
  for (const text of ['/reset/*', 'If m1 is lost', 'shop_report | report sent'])
    await page.getByText(text).first().waitFor()
  for (const plot of ['Requests', 'Latency', 'Memory']) await page.locator('.plots').getByText(plot).first().waitFor()
  for (const [name, state] of [
    ['Stop', /^Stopped · /],
    ['Start', /^(?!Stopped|Partly).* · 4 services/],
  ] as const) {
    await page.getByRole('button', { name, exact: true }).click()
    await page.getByRole('dialog').getByRole('button', { name, exact: true }).click()
    await page.getByText(state).waitFor()
  }
  assert.deepEqual([...browser.faults, ...(await findViolations(page))], [])
})
