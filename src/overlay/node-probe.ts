/**
 * Checks whether another node responds on the data path. Connects to its gateway on the ingress network, over VXLAN
 * like all traffic of the mesh.
 *
 * It uses the port number of VXLAN, but with TCP. Essaim's nftables table on the other node refuses the connection
 * before a host firewall can drop it (`rules/steering.ts`). A refusal proves that the node responds.
 */
import { connect } from 'node:net'
import { OVERLAY_SOURCE } from '../shared/networks/overlay-source.ts'

const TIMEOUT_MS = 1_000

/**
 * Resolves within one second.
 *
 * @param address address without prefix length
 */
export function respondsOnDataPath(address: string, port: number): Promise<boolean> {
  return new Promise((resolve) => {
    const socket = connect({ host: address, port, localAddress: OVERLAY_SOURCE, timeout: TIMEOUT_MS })
    const done = (responses: boolean): void => {
      socket.destroy()
      resolve(responses)
    }
    socket.on('connect', () => done(true))
    socket.on('timeout', () => done(false))
    socket.on('error', (error: NodeJS.ErrnoException) => done(error.code === 'ECONNREFUSED'))
  })
}
