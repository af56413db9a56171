/**
 * Sends one forged VXLAN packet with a UDP datagram in it, as any program can.
 * Arguments: address and port of the node, VNI, and the inner datagram's source address, destination address and
 * destination port.
 */
import { createSocket } from 'node:dgram'
import { macOfAddress } from '../../../src/overlay/kernel/names.ts'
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

const socket = createSocket('udp4')
socket.send(Buffer.concat([vxlan, frame]), Number(port), node, (error) => {
  // The sender's own host may block the packet.
  process.stdout.write(error === null ? 'sent\n' : `${error.message}\n`)
  socket.close()
})
