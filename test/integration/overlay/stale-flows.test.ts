/** Which containers are searched for flows to a removed backend, and what may happen during the search. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { mayHaveFlows } from '../../../src/overlay/linux/contacts.ts'
import { Namespaces } from '../../../src/overlay/linux/namespaces.ts'
import { sh } from './hosts.ts'
import { CLIENT, NODE, started, stateWith, VIP } from './one-node.ts'

const WEB = '10.0.1.11'
const WITH_WEB = stateWith(NODE)
const WITHOUT_WEB = { ...WITH_WEB, endpoints: WITH_WEB.endpoints.filter(({ taskId }) => taskId !== 'web') }

test('only the clients of a backend are searched for its flows, and containers that have no record', async (t) => {
  const { lab, host, web, client } = await started(t, NODE)
  const spaces = new Namespaces()
  t.after(() => spaces.close())
  const searches = (netns: string, address: string): readonly string[] =>
    ['dead', 'moved'].filter((kind) =>
      mayHaveFlows(spaces.netfilter(netns), { dead: [], moved: [], [kind]: [address] }),
    )

  assert.deepEqual(searches(client, WEB), [])
  await lab.ask(client, 'tcp', VIP, 80)
  await host.kill()
  await host.start()
  assert.deepEqual(searches(client, WEB), ['dead'])
  await lab.ask(client, 'udp', WEB, 80)
  assert.deepEqual(searches(client, WEB), ['dead', 'moved'])
  assert.deepEqual(searches(web, CLIENT), [])

  // As in a container that an older version has started.
  sh(`nsenter --net=${web} nft delete table ip essaim_contacts`)
  await host.call('audit', [])
  assert.deepEqual(searches(web, CLIENT), ['dead', 'moved'])
})

test('changes do not wait for a search, which spares an address that is in use again', async (t) => {
  const { lab, host, client } = await started(t, NODE)
  await lab.ask(client, 'tcp', VIP, 80)
  await host.call('holdSearches', [])
  await host.call('program', [{ ...WITHOUT_WEB, sequence: 2 }])
  await host.call('program', [{ ...WITH_WEB, sequence: 3 }])
  const connection = await lab.hold(client, VIP, 80)
  assert.equal(await host.call('releaseSearches', []), 1)
  // It waits for the end of the search.
  await host.plane.stop()
  connection.say('?')
  assert.equal(await connection.line(), `web ${CLIENT}`)
})
