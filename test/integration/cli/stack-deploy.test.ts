/** `docker stack deploy` and `essaim stack deploy` create the same services from each form of a Compose file. */
import assert from 'node:assert/strict'
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import type { Service } from '../../../proto/gen/objects.ts'
import { isSameTask } from '../../../src/manager/orchestrator/same-spec.ts'
import { ManagerApi } from '../../kit/manager-api.ts'
import { makeClients, type Clients } from './command-line.ts'
import { FILES, FORMS, RESOURCES, serviceOf } from './stack-forms.ts'

type Client = 'docker' | 'essaim'
/** Specs by the name of the form. */
type Specs = ReadonlyMap<string, unknown>

let api: ManagerApi
let clients: Clients
let file: string

before(async () => {
  api = await ManagerApi.start()
  clients = await makeClients(() => api.socket, { FROM_CLIENT: 'mine' })
  const folder = join(clients.folder, 'stack')
  mkdirSync(folder)
  for (const [name, text] of Object.entries(FILES)) writeFileSync(join(folder, name), text)
  file = join(folder, 'stack.yml')
  await succeeds('docker', ['network', 'create', '--driver', 'overlay', 'outer'])
  await succeeds('docker', ['secret', 'create', 's', join(folder, 'secret.txt')])
  await succeeds('docker', ['config', 'create', 'c', join(folder, 'config.txt')])
})
after(async () => {
  clients.remove()
  await api[Symbol.asyncDispose]()
})

async function succeeds(client: Client, command: readonly string[]): Promise<string> {
  const { status, stdout, stderr } = await clients[client](command)
  assert.equal(status, 0, `${client} ${command.join(' ')}: ${stderr}`)
  return stdout
}

const deploy = (client: Client): Promise<string> =>
  succeeds(client, ['stack', 'deploy', '--detach=true', '--resolve-image=never', '--compose-file', file, 'shop'])

const services = (): readonly Service[] => api.cluster.store.view((view) => [...view.list('service')])

/** Returns the spec of each service. Ids differ between deployments, so they are replaced by names. */
async function specs(): Promise<Specs> {
  const names = api.cluster.store.view(
    (view) =>
      new Map(
        [...view.list('network'), ...view.list('secret'), ...view.list('config')].map(({ id, spec }) => [
          id,
          spec?.annotations?.name,
        ]),
      ),
  )
  const listed = await succeeds('docker', ['service', 'inspect', ...services().map(({ id }) => id)])
  const said = JSON.parse(
    listed.replace(/"(\w{25})"/g, (all, id: string) => (names.has(id) ? JSON.stringify(names.get(id)) : all)),
  ) as readonly { readonly Spec: Spec }[]
  return new Map(said.map(({ Spec }) => [formOf(Spec.Name), inOrder(Spec)]))
}

/** Returns the name of the form that a service uses. */
const formOf = (service: string): string => Object.keys(FORMS)[Number(/\d+$/.exec(service)?.[0])] ?? ''

interface Spec {
  readonly Name: string
  readonly TaskTemplate: {
    readonly ContainerSpec: { readonly Secrets?: readonly unknown[]; readonly Configs?: readonly unknown[] }
  }
}

/** Sorts secrets and configs. Docker's client orders two files of the same source randomly. */
function inOrder(spec: Spec): unknown {
  const sorted = (list: readonly unknown[] | undefined): unknown => list?.map((each) => JSON.stringify(each)).sort()
  const { ContainerSpec } = spec.TaskTemplate
  return {
    ...spec,
    TaskTemplate: {
      ...spec.TaskTemplate,
      ContainerSpec: {
        ...ContainerSpec,
        Secrets: sorted(ContainerSpec.Secrets),
        Configs: sorted(ContainerSpec.Configs),
      },
    },
  }
}

function assertSame(given: Specs, wanted: Specs): void {
  assert.equal(wanted.size, Object.keys(FORMS).length)
  for (const [form, spec] of wanted) assert.deepEqual(given.get(form), spec, form)
}

test("both clients deploy every documented syntax alike, without replacing each other's tasks", async () => {
  writeFileSync(
    file,
    `version: "3.13"\n${RESOURCES}services:\n${Object.values(FORMS)
      .map((lines, at) => serviceOf(`s${at}`, lines))
      .join('')}`,
  )
  await deploy('docker')
  const [wanted, before] = [await specs(), services()]
  await deploy('essaim')
  assertSame(await specs(), wanted)
  for (const { id, spec } of before)
    assert.ok(isSameTask(services().find((each) => each.id === id)?.spec?.task, spec?.task), spec?.annotations?.name)
  const changed = services()
    .filter(({ previousSpec }) => previousSpec !== undefined)
    .map(({ spec }) => formOf(spec?.annotations?.name ?? ''))
  assert.deepEqual(changed, [], 'a rollback would go back to the same')
  await succeeds('docker', ['stack', 'rm', 'shop'])
  await deploy('essaim')
  assertSame(await specs(), wanted)
})
