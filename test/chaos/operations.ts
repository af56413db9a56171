/** What users do during the faults. Any command may fail. The ledgers record which ones were acknowledged. */
import { DEMO_IMAGE_CHANGES } from '../../deploy/quickstart/demo-image.ts'
import type { Random } from '../../src/shared/base/random.ts'
import { DATA } from './data.ts'
import { ABSENT, PRESENT } from './ledger.ts'
import type { Machine } from './machine.ts'
import { noteUnlockKeys, setRole } from './operator.ts'
import { namesIn } from './view.ts'
import { pick, WEB, type World } from './world.ts'

export interface User {
  readonly world: World
  readonly random: Random
  /** The manager that this user asks. */
  readonly manager: Machine
}

export type Operation = (user: User) => Promise<unknown>

/** Of each kind of thing, users keep at most this many. */
const MOST = 2

const extras = (world: World, kind: string): readonly string[] =>
  namesIn(world.settled.facts, kind).filter((name) => name.includes('extra'))

/** Returns a thing to remove, or undefined if the user creates one instead. */
const surplus = ({ world, random }: User, kind: string): string | undefined => extras(world, kind)[random.below(MOST)]

export function importImage(world: World, machine: Machine, tag: string): Promise<boolean> {
  const changes = [...DEMO_IMAGE_CHANGES, `LABEL tag=${tag}`].flatMap((change) => ['--change', change])
  return world.command(machine, 'import', world.setting.imageArchive, tag, ...changes)
}

export function createService(
  { world, manager }: Omit<User, 'random'>,
  name: string,
  replicas: number,
  flags: readonly string[],
): Promise<void> {
  const common = [
    '--detach',
    `--network=${WEB.network}`,
    '--env=TASK={{.Task.ID}}',
    '--restart-delay=1s',
    // The machines allow a name server only one second. A call has three.
    '--dns-option=timeout:3',
    world.pinnedImage,
  ]
  return world.ledger.change(`service ${name}`, String(replicas), () =>
    world.command(manager, 'service', 'create', `--name=${name}`, `--replicas=${replicas}`, ...flags, ...common),
  )
}

export function remove({ world, manager }: Omit<User, 'random'>, kind: string, name: string): Promise<void> {
  const ledger = kind === 'network' || kind === 'image' ? world.inventory : world.ledger
  const machine = kind === 'image' ? world.machine(name.split(':')[0] ?? '') : manager
  return ledger.change(`${kind} ${name}`, ABSENT, () => world.command(machine, kind, 'rm', name))
}

const createOrRemove =
  (kind: string, create: (user: User, name: string) => Promise<void>): Operation =>
  (user) => {
    const old = surplus(user, kind)
    return old === undefined ? create(user, user.world.newName('extra')) : remove(user, kind, old)
  }

const payload = (kind: 'secret' | 'config'): Operation =>
  createOrRemove(kind, ({ world, manager }, name) =>
    world.ledger.change(`${kind} ${name}`, PRESENT, () =>
      world.command(manager, kind, 'create', name, import.meta.filename),
    ),
  )

const service = createOrRemove('service', (user, name) => {
  const uses = ['network', 'secret', 'config'].flatMap((kind) => {
    const used = surplus(user, kind)
    return used === undefined ? [] : [`--${kind}=${used}`]
  })
  return createService(user, name, 2, uses)
})

const network = createOrRemove('network', ({ world, manager }, name) =>
  world.inventory.change(`network ${name}`, PRESENT, () =>
    world.command(manager, 'network', 'create', '--driver=overlay', name),
  ),
)

/** An image is named after the machine that has it. */
const image = createOrRemove('image', ({ world, random }, name) => {
  const machine = pick(random, world.machines)
  const tag = `${machine.name}:${name}`
  return world.inventory.change(`image ${tag}`, PRESENT, () => importImage(world, machine, tag))
})

const scale: Operation = ({ world, random, manager }) => {
  const replicas = 2 + random.below(world.machines.length)
  return world.ledger.change(`service ${WEB.name}`, String(replicas), () =>
    world.command(manager, 'service', 'scale', '--detach', `${WEB.name}=${replicas}`),
  )
}

const update: Operation = ({ world, random, manager }) => {
  const flags = [`--update-order=${pick(random, ['stop-first', 'start-first'])}`, '--update-parallelism=3']
  return world.command(manager, 'service', 'update', '--detach', '--force', ...flags, WEB.name)
}

const moveVolume: Operation = async ({ world, random, manager }) => {
  const { name } = pick(random, world.machines)
  const response = await manager.api('POST', `/swarm/volumes/${DATA.volume}/move?node=${name}`).catch(() => undefined)
  world.say(
    `  ${manager.name}$ essaim volume move ${DATA.volume} ${name}${response?.status === 200 ? '' : ' (failed)'}`,
  )
}

/** The start fails after the container's network was requested, because its working directory is a file. */
const failingStart: Operation = async ({ world, random }) => {
  const machine = pick(random, world.machines)
  const [found] = await machine.get<readonly { readonly Id: string }[]>('/images/json').catch(() => [])
  if (found) await world.command(machine, 'run', '--publish=80', '--workdir=/bin/busybox', found.Id)
}

/** Returns a worker that no other user changes in this round. The operator looks after it afterwards. */
function claimWorker({ world, random }: User): Machine | undefined {
  const free = world.workers.filter((machine) => !world.needRepair.has(machine))
  const machine = free[random.below(free.length)]
  if (machine) world.needRepair.add(machine)
  return machine
}

const changeRole: Operation = async (user) => {
  const { world, random, manager } = user
  const isDemotion = world.managers.length > world.setting.managerCount
  const demotable = world.managers.filter((machine) => machine !== world.soak?.elder)
  const machine = isDemotion ? pick(random, demotable) : claimWorker(user)
  if (machine) await setRole(world, manager, machine, isDemotion ? 'demote' : 'promote')
}

const removeNode: Operation = async (user) => {
  const machine = claimWorker(user)
  if (machine) await user.world.command(user.manager, 'node', 'rm', '--force', machine.name)
}

const toggleAutolock: Operation = async ({ world, manager }) => {
  const desired = String(world.settled.facts.get('autolock') !== 'true')
  await world.ledger.change('autolock', desired, () =>
    world.command(manager, 'swarm', 'update', `--autolock=${desired}`),
  )
  await noteUnlockKeys(world)
}

export const OPERATIONS: Readonly<Record<string, Operation>> = {
  service,
  network,
  image,
  secret: payload('secret'),
  config: payload('config'),
  scale,
  update,
  'move-volume': moveVolume,
  'update-data': ({ world, manager }) => world.command(manager, 'service', 'update', '--detach', '--force', DATA.name),
  'stop-or-start': ({ world, manager }) => world.stack.toggle(manager),
  'failing-start': failingStart,
  'change-role': changeRole,
  'remove-node': removeNode,
  drain: ({ world, random, manager }) =>
    world.command(manager, 'node', 'update', '--availability=drain', pick(random, world.machines).name),
  'rotate-ca': ({ world, manager }) => world.command(manager, 'swarm', 'ca', '--rotate', '--detach'),
  autolock: toggleAutolock,
}
