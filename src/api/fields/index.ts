/**
 * All requests of the Engine API with a JSON body, and their fields.
 *
 * Routes read a body with `bodyOf`. It checks types, ignores the case of names, and ignores unknown fields, as dockerd
 * does. It refuses unsupported fields with an error that names them. `docs/engine-api.md` lists the tables, and a test
 * checks them.
 */
import { invalidArgument } from '../../base/errors.ts'
import { fieldsUnder, type Field } from '../../engine-api/field.ts'
import { SERVICE_FIELDS } from '../../service-spec/service.ts'
import { CONFIG_FIELDS, SECRET_FIELDS } from '../convert/payloads.ts'
import { FieldTree } from '../convert/read.ts'
import type { RouteContext } from '../route.ts'
import { BUILD_FIELDS } from './build.ts'
import {
  CONTAINER_CREATE_FIELDS,
  CONTAINER_UPDATE_FIELDS,
  EXEC_CREATE_FIELDS,
  EXEC_START_FIELDS,
} from './containers.ts'
import { NETWORK_CONNECT_FIELDS, NETWORK_CREATE_FIELDS, NETWORK_DISCONNECT_FIELDS } from './networks.ts'
import {
  NODE_UPDATE_FIELDS,
  SWARM_INIT_FIELDS,
  SWARM_JOIN_FIELDS,
  SWARM_SPEC_FIELDS,
  SWARM_UNLOCK_FIELDS,
} from './swarm.ts'

export interface RequestTable {
  readonly fields: readonly Field[]
  /** The test for fields that do not name their own, as `file: name of the test`. */
  readonly test: string
}

const FIELDS_TEST = 'test/integration/daemon/fields.test.ts'
const SERVICES = 'test/unit/api/convert/fields.test.ts: a specification that is inspected and sent again is the same'
const SWARM = 'test/unit/api/request-fields.test.ts: a spec of the cluster'
const INIT = 'test/unit/api/request-fields.test.ts: an init'
const JOIN = 'test/unit/api/request-fields.test.ts: a join'
const PAYLOAD = 'test/unit/api/request-fields.test.ts: a secret and a config'

const VOLUME_CREATE_FIELDS: readonly Field[] = fieldsUnder('', [
  ['Name', 'text', 'name of the volume; generated when empty'],
  ['Driver', 'text', 'local, or a volume plugin'],
  ['DriverOpts', 'labels', 'type, device and o, as for mount'],
  ['Labels', 'labels', 'labels of the volume'],
  ['ClusterVolumeSpec', 'object', '', { refused: 'cluster volumes are not supported: there are no CSI plugins' }],
])

const HTTPS = { test: 'test/e2e/https.test.ts' }

/** A field that is absent keeps its value. */
const HTTP_ENABLE_FIELDS: readonly Field[] = fieldsUnder('', [
  ['HttpPort', 'integer', 'port for HTTP on every node; 80 at first'],
  ['HttpsPort', 'integer', 'port for HTTPS on every node; 443 at first'],
  ['TrustedProxies', 'texts', 'subnets of proxies whose X-Forwarded-* headers are kept'],
  ['Email', 'text', 'contact address for the certificate authority'],
  ['AcmeDirectory', 'text', "URL of the authority's directory; empty for Let's Encrypt", HTTPS],
  ['AcmeCA', 'text', 'further roots for the authority and the DNS webhook, as PEM', HTTPS],
  ['EabKeyID', 'text', 'key id of the external account binding', HTTPS],
  ['EabSecret', 'text', 'name of the secret with its key', HTTPS],
  ['Challenge', 'text', 'http or dns', HTTPS],
  ['DnsProvider', 'text', 'rfc2136://host, the URL of a webhook, or the path of a command', HTTPS],
  ['DnsSecret', 'text', 'name of the secret with its credentials', HTTPS],
  ['DnsResolver', 'text', 'DNS server that is asked whether a record is visible', HTTPS],
])

export const REQUESTS = {
  'POST /containers/create': {
    fields: CONTAINER_CREATE_FIELDS,
    test: 'test/unit/engine/fields.test.ts: every field of',
  },
  'POST /containers/{id}/update': {
    fields: CONTAINER_UPDATE_FIELDS,
    test: 'test/integration/engine/containers.test.ts: limits are written to the cgroups, and update changes them',
  },
  'POST /containers/{id}/exec': { fields: EXEC_CREATE_FIELDS, test: `${FIELDS_TEST}: exec` },
  'POST /exec/{id}/start': { fields: EXEC_START_FIELDS, test: `${FIELDS_TEST}: exec` },
  'POST /networks/create': { fields: NETWORK_CREATE_FIELDS, test: `${FIELDS_TEST}: networks` },
  'POST /networks/{id}/connect': { fields: NETWORK_CONNECT_FIELDS, test: `${FIELDS_TEST}: connect` },
  'POST /networks/{id}/disconnect': { fields: NETWORK_DISCONNECT_FIELDS, test: `${FIELDS_TEST}: connect` },
  'POST /build': { fields: BUILD_FIELDS, test: 'test/integration/daemon/build.test.ts' },
  'POST /volumes/create': { fields: VOLUME_CREATE_FIELDS, test: `${FIELDS_TEST}: volumes` },
  'POST /swarm/init': { fields: SWARM_INIT_FIELDS, test: INIT },
  'POST /swarm/join': { fields: SWARM_JOIN_FIELDS, test: JOIN },
  'POST /swarm/update': { fields: SWARM_SPEC_FIELDS, test: SWARM },
  'POST /swarm/unlock': { fields: SWARM_UNLOCK_FIELDS, test: JOIN },
  'POST /nodes/{id}/update': { fields: NODE_UPDATE_FIELDS, test: SWARM },
  'POST /services/create': { fields: SERVICE_FIELDS, test: SERVICES },
  'POST /services/{id}/update': { fields: SERVICE_FIELDS, test: SERVICES },
  'POST /secrets/create': { fields: SECRET_FIELDS, test: PAYLOAD },
  'POST /secrets/{id}/update': { fields: SECRET_FIELDS, test: PAYLOAD },
  'POST /configs/create': { fields: CONFIG_FIELDS, test: PAYLOAD },
  'POST /configs/{id}/update': { fields: CONFIG_FIELDS, test: PAYLOAD },
  'POST /http/enable': { fields: HTTP_ENABLE_FIELDS, test: 'test/e2e/http.test.ts: settings' },
} as const satisfies Readonly<Record<string, RequestTable>>

export type RequestName = keyof typeof REQUESTS

const TREES = new Map<RequestName, FieldTree>()

function treeOf(request: RequestName): FieldTree {
  const known = TREES.get(request)
  if (known !== undefined) return known
  const tree = new FieldTree(REQUESTS[request].fields)
  TREES.set(request, tree)
  return tree
}

/**
 * Reads a request's body and returns its known fields.
 *
 * @throws invalid-argument `no-body` without a body, `bad-field` for a wrong type, `refused-field` for an unsupported
 * field
 */
export async function bodyOf(ctx: RouteContext, request: RequestName): Promise<Readonly<Record<string, unknown>>> {
  const body = await ctx.body()
  if (body === undefined || body === null)
    throw invalidArgument('no-body', 'invalid JSON: got EOF while reading request body')
  return readFields(request, body, ctx.version)
}

export function readFields(request: RequestName, body: unknown, version: number): Readonly<Record<string, unknown>> {
  return treeOf(request).read(body, version)
}
