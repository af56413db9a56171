/**
 * The calls that the leader makes to an IPAM plugin. It checks the meaning of the responses, and this file their form.
 */
import { IpamAnswer, IpamQuery_Method as Method, type IpamQuery } from '../../../../proto/gen/control.ts'
import { hasCode, messageOf } from '../../../shared/base/errors.ts'
import { callPlugin, type PluginAddress } from '../call.ts'
import type { PluginCatalog } from '../catalog.ts'
import { nothing, object, text } from '../shape.ts'
import { addressIn, everyAddress, parsed, required, subnet } from './addresses.ts'
import { CAPABILITIES, GATEWAY, noCapabilities } from './ipam.ts'

/** The id of a pool is stored in the cluster, and an error is copied into the status of each waiting task. */
const MAX_CHARACTERS = 1_000
/** With the 30 s of the request that follows, this stays below the time that the manager waits. */
const DESCRIPTION_TIMEOUT_MS = 5_000

const ADDRESS = addressIn(everyAddress(4))
const POOL = object({
  PoolID: parsed(`at most ${MAX_CHARACTERS} characters long`, (id) => (id.length > MAX_CHARACTERS ? undefined : id)),
  Pool: required(subnet),
  Data: object({ [GATEWAY]: ADDRESS }),
})

/** Never throws, and does not wait for a plugin that is down: the leader shows the error and retries. */
export async function answerIpamQuery(catalog: PluginCatalog, query: IpamQuery): Promise<IpamAnswer> {
  try {
    const { address } = await catalog.find('ipamdriver', query.plugin)
    return IpamAnswer.fromPartial({ ...(await call(address, query)), id: query.id })
  } catch (error) {
    const refused = hasCode(error, 'plugin-refused') || hasCode(error, 'plugin-method-unknown')
    return IpamAnswer.fromPartial({ id: query.id, error: messageOf(error).slice(0, MAX_CHARACTERS), refused })
  }
}

async function call(plugin: PluginAddress, query: IpamQuery): Promise<Partial<IpamAnswer>> {
  const { poolId: PoolID, address: Address, options: Options } = query
  switch (query.method) {
    case Method.REQUEST_POOL:
      return await requestPool(plugin, query)
    case Method.REQUEST_ADDRESS: {
      const body = { PoolID, Address, Options }
      const reply = object({ Address: required(ADDRESS) })
      return { address: (await callPlugin(plugin, { method: 'IpamDriver.RequestAddress', body, reply })).Address }
    }
    case Method.RELEASE_ADDRESS:
      await callPlugin(plugin, { method: 'IpamDriver.ReleaseAddress', body: { PoolID, Address }, reply: nothing })
      return {}
    case Method.RELEASE_POOL:
      await callPlugin(plugin, { method: 'IpamDriver.ReleasePool', body: { PoolID }, reply: nothing })
      return {}
  }
}

async function requestPool(plugin: PluginAddress, query: IpamQuery): Promise<Partial<IpamAnswer>> {
  const timeoutMs = DESCRIPTION_TIMEOUT_MS
  const spaces = object({ GlobalDefaultAddressSpace: text })
  const [{ GlobalDefaultAddressSpace: AddressSpace }, { RequiresRequestReplay }] = await Promise.all([
    callPlugin(plugin, { method: 'IpamDriver.GetDefaultAddressSpaces', reply: spaces, timeoutMs }),
    callPlugin(plugin, { method: 'IpamDriver.GetCapabilities', reply: CAPABILITIES, timeoutMs }).catch(noCapabilities),
  ])
  const body = { AddressSpace, Pool: query.subnet, SubPool: query.range, Options: query.options, V6: false }
  const { PoolID = '', Pool, Data } = await callPlugin(plugin, { method: 'IpamDriver.RequestPool', body, reply: POOL })
  return { poolId: PoolID, subnet: Pool, address: Data[GATEWAY] ?? '', needsReplay: RequiresRequestReplay }
}
