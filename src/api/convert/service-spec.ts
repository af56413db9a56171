/**
 * The fields of a service's spec. `codec.ts` explains the rows. They refuse values that cannot be stored. The manager
 * checks whether the stored spec makes sense (`manager/control/validate`).
 */
import * as stored from '../../../proto/gen/objects.ts'
import type { EndpointSpec as EndpointSpecJson, PortConfig as PortJson } from '../../engine-api/swarm.ts'
import {
  always,
  checked,
  choice,
  decimal,
  fieldError,
  flag,
  integer,
  labels,
  listOf,
  reshaped,
  table,
  text,
  zeroAsOmitted,
  type Codec,
} from './codec.ts'
import { NETWORK, TASK } from './task-spec.ts'

const REPLICATED = table({ replicas: 1 }, [['Replicas', 'replicas', always(integer), 'number of tasks; default 1']])

interface Job {
  maxConcurrent: number
  totalCompletions?: number
}

const JOB = table<Job>({ maxConcurrent: 1 }, [
  ['MaxConcurrent', 'maxConcurrent', always(integer), 'tasks that run at once; default 1'],
  ['TotalCompletions', 'totalCompletions', always(integer), 'tasks in total; default MaxConcurrent'],
])

interface Modes {
  replicated?: { replicas: number }
  global?: object
  replicatedJob?: Job
  globalJob?: object
}

const MODE = reshaped(
  table<Modes>({}, [
    ['Replicated', 'replicated', REPLICATED, 'a number of tasks'],
    ['Global', 'global', table<object>({}, []), 'a task on every node'],
    ['ReplicatedJob', 'replicatedJob', JOB, 'a number of tasks that run to completion', { since: 41 }],
    ['GlobalJob', 'globalJob', table<object>({}, []), 'a task on every node that runs to completion', { since: 41 }],
  ]),
  oneMode,
  ({ mode }) => (mode ? { [mode.$case]: mode.value } : {}),
)

function oneMode(modes: Modes): stored.ServiceMode {
  if (Object.keys(modes).length > 1) throw fieldError('several-modes', 'Mode', 'must specify only one service mode')
  const { replicated = { replicas: 1 }, replicatedJob: job } = modes
  if (modes.global) return { mode: { $case: 'global', value: {} } }
  if (modes.globalJob) return { mode: { $case: 'globalJob', value: {} } }
  if (job) return { mode: { $case: 'replicatedJob', value: { totalCompletions: job.maxConcurrent, ...job } } }
  return { mode: { $case: 'replicated', value: replicated } }
}

const { PAUSE, CONTINUE, ROLLBACK } = stored.FailureAction
const FAILURE_ACTION = choice(
  { pause: PAUSE, continue: CONTINUE, rollback: ROLLBACK, '': PAUSE },
  { code: 'bad-update', message: (name) => `unrecognized update failure action ${name}` },
)

const { STOP_FIRST, START_FIRST } = stored.UpdateOrder
const ORDER = choice(
  { 'stop-first': STOP_FIRST, 'start-first': START_FIRST, '': STOP_FIRST },
  { code: 'bad-update', message: (name) => `unrecognized update order ${name}` },
)

const UPDATE = table(stored.UpdateConfig.create(), [
  ['Parallelism', 'parallelism', always(integer), 'tasks replaced at once; 0: all'],
  ['Delay', 'delayNs', integer, 'pause after each replacement, ns'],
  ['FailureAction', 'failureAction', FAILURE_ACTION, 'pause, continue or rollback'],
  ['Monitor', 'monitorNs', zeroAsOmitted(integer), 'how long a new task is watched for failure, ns'],
  ['MaxFailureRatio', 'maxFailureRatio', always(decimal), 'share of tasks that may fail'],
  ['Order', 'order', ORDER, 'stop-first or start-first'],
])

function endpointChoice<V>(what: string, names: Readonly<Record<string, V>>): Codec<V> {
  return choice(names, { code: 'bad-endpoint', message: (name) => `invalid ${what}: "${name}"`, ignoreCase: true })
}

const { TCP, UDP, SCTP } = stored.PortProtocol
const { INGRESS, HOST } = stored.PublishMode
const { VIP, DNSRR } = stored.ResolutionMode
const PUBLISH_MODE = endpointChoice('publish mode', { ingress: INGRESS, host: HOST, '': INGRESS })
const PORT_NUMBER = checked(integer, 'bad-endpoint', (port) => (port < 0 || port > 65_535) && `invalid port ${port}`)

const PORT = table(stored.PortConfig.create(), [
  ['Name', 'name', text, 'name of the port'],
  ['Protocol', 'protocol', endpointChoice('protocol', { tcp: TCP, udp: UDP, sctp: SCTP, '': TCP }), 'tcp, udp or sctp'],
  ['TargetPort', 'targetPort', PORT_NUMBER, 'port in the container'],
  ['PublishedPort', 'publishedPort', PORT_NUMBER, 'port on the nodes; 0: any free port'],
  ['PublishMode', 'mode', PUBLISH_MODE, "ingress: on every node; host: on the task's node"],
])

const ENDPOINT = table(stored.EndpointSpec.create(), [
  ['Mode', 'mode', endpointChoice('resolution mode', { vip: VIP, dnsrr: DNSRR, '': VIP }), 'vip or dnsrr'],
  ['Ports', 'ports', listOf(PORT), 'published ports'],
])

export const SERVICE = reshaped(
  table({ ...stored.ServiceSpec.create({ mode: oneMode({}) }), ...stored.Annotations.create() }, [
    ['Name', 'name', always(text), 'name of the service; generated when empty'],
    ['Labels', 'labels', always(labels), 'labels of the service'],
    ['TaskTemplate', 'task', TASK, 'what each task runs'],
    ['Mode', 'mode', MODE, 'how many tasks run'],
    ['UpdateConfig', 'update', UPDATE, 'how an update replaces tasks'],
    ['RollbackConfig', 'rollback', UPDATE, 'how a rollback replaces tasks'],
    ['Networks', 'networks', listOf(NETWORK), 'used if TaskTemplate.Networks is empty; never shown'],
    ['EndpointSpec', 'endpoint', ENDPOINT, 'how clients reach the service'],
    ['Rebalance', 'rebalance', flag, 'moves tasks when a node joins or returns (Essaim)', { own: true }],
  ]),
  ({ name, labels, ...spec }): stored.ServiceSpec => ({ ...spec, annotations: { name, labels } }),
  (spec) => ({ ...spec, name: '', labels: {}, ...spec.annotations, networks: [] }),
)

export const SERVICE_FIELDS = SERVICE.fields

export const portToJson = (port: stored.PortConfig): PortJson => PORT.write(port) as PortJson
export const endpointSpecToJson = (spec: stored.EndpointSpec): EndpointSpecJson =>
  ENDPOINT.write(spec) as EndpointSpecJson
