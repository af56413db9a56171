/** The dashboard connects a repository, and shows its commits and previews. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { findViolations, LocalDashboard, TestBrowser } from '../kit/browser.ts'
import { GitScene, siteFiles } from '../kit/git.ts'

test('a user connects a repository over SSH, turns previews on, and disconnects it', async () => {
  await using scene = await GitScene.start('gitdash')
  await using browser = await TestBrowser.start()
  using dashboard = await LocalDashboard.start(['-H', `unix://${scene.host.socket}`])
  await Promise.all([scene.serveSsh(), scene.run('essaim stack grant shop --image base --domain shop.example.org')])
  scene.commit('shop', siteFiles('shop.example.org', 'one'))
  scene.commit('shop', { 'compose.yaml': 'services: { web: { imge: x } }' }, 'preview/typo')
  const page = await browser.open(await dashboard.link())
  const press = (name: string) => page.getByRole('button', { name, exact: true }).last().click()

  await page.goto(`${dashboard.origin}/#/stacks`)
  await press('Connect a repository')
  await page.getByLabel(/^Stack$/).fill('shop')
  await page.getByRole('textbox', { name: /^Repository/ }).fill(scene.sshUrl('shop'))
  await press('Connect and deploy')
  await page
    .getByText(/does not accept the deploy key/)
    .first()
    .waitFor()
  await page.getByText(/^ssh-ed25519 AAAA/).waitFor()
  scene.allowKey((await scene.read('shop')).DeployKey ?? '')
  await press('Try again')
  await press('Deploy')
  await page.getByRole('row', { name: /main.*Deployed.*Change compose\.yaml.*shop\.example\.org/ }).waitFor()

  await press('Previews')
  await page.getByRole('textbox', { name: /^Domain/ }).fill('*.test.example.org')
  await press('Save')
  await page.getByRole('row', { name: /preview\/typo.*Refused/ }).waitFor()
  await page.getByText(/imge/).waitFor()
  assert.deepEqual(await findViolations(page), [])
  if (process.env['ESSAIM_TEST_LOGS']) await page.screenshot({ path: `${process.env['ESSAIM_TEST_LOGS']}/git.png` })

  await press('Disconnect')
  await page.getByRole('dialog').getByRole('button', { name: 'Disconnect' }).click()
  await page.getByText('This stack follows no repository').waitFor()
  assert.deepEqual(browser.faults, [])
})
