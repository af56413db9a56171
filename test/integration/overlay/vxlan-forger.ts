/**
 * Sends one forged VXLAN packet with a UDP datagram in it, as any program can.
 * Arguments: address and port of the node, VNI, and the inner datagram's source address, destination address and
 * destination port. With `SEND_THROUGH`, the socket is bound to that link, which needs no privilege.
 */
import { spawnSync } from 'node:child_process'
import { macOfAddress } from '../../../src/overlay/model/names.ts'
import { frameOf } from './frames.ts'

const [node = '', port = '', vni = '', source = '', destination = '', inner = ''] = process.argv.slice(2)
// Another user may not be able to read this script, so root starts it.
if (process.env['SEND_AS'] !== undefined) process.setuid?.(Number(process.env['SEND_AS']))

const frame = frameOf({
  sourceMac: macOfAddress(source),
  destinationMac: macOfAddress(destination),
  source,
  destination,
  port: Number(inner),
})
const vxlan = Buffer.from([8, 0, 0, 0, Number(vni) >> 16, (Number(vni) >> 8) & 255, Number(vni) & 255, 0])

const link = process.env['SEND_THROUGH'] === undefined ? '' : `,so-bindtodevice=${process.env['SEND_THROUGH']}`

// Node cannot bind a socket to a link.
const input = Buffer.concat([vxlan, frame])
const { status, stderr } = spawnSync('socat', ['-u', '-', `UDP4-SENDTO:${node}:${port}${link}`], { input })
// The sender's own host may block the packet.
process.stdout.write(status === 0 ? 'sent\n' : `${String(stderr).trim()}\n`)
