/** Splits the output of a container without a terminal. Each chunk has an 8-byte header with its stream and length. */
export function unframe(data: Buffer): { readonly stdout: string; readonly stderr: string } {
  const parts = { 1: [] as Buffer[], 2: [] as Buffer[] }
  for (let offset = 0; offset + 8 <= data.length;) {
    const size = data.readUInt32BE(offset + 4)
    parts[data[offset] === 2 ? 2 : 1].push(data.subarray(offset + 8, offset + 8 + size))
    offset += 8 + size
  }
  return { stdout: Buffer.concat(parts[1]).toString(), stderr: Buffer.concat(parts[2]).toString() }
}
