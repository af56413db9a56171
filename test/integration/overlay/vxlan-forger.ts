/**
 * Sends one forged VXLAN packet as any program can: a datagram within an Ethernet frame. Arguments: address and port of
 * the node, VNI, source and destination address of the inner datagram, its destination port. Ends when it is sent.
 */
import { createSocket } from 'node:dgram'
import { macOfAddress } from '../../../src/overlay/kernel/names.ts'
import { frameOf } from './frames.ts'

const [node = '', port = '', vni = '', source = '', destination = '', inner = ''] = process.argv.slice(2)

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
  // Its own host may refuse to let it out.
  process.stdout.write(error === null ? 'sent\n' : `${error.message}\n`)
  socket.close()
})
