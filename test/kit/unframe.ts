export interface Frame {
  readonly stream: 'stdout' | 'stderr'
  readonly data: Buffer
}

/** Splits the output of a container without a terminal. Each frame has an 8-byte header with its stream and length. */
export function splitFrames(data: Buffer): readonly Frame[] {
  const frames: Frame[] = []
  for (let offset = 0; offset + 8 <= data.length;) {
    const size = data.readUInt32BE(offset + 4)
    frames.push({
      stream: data[offset] === 2 ? 'stderr' : 'stdout',
      data: data.subarray(offset + 8, offset + 8 + size),
    })
    offset += 8 + size
  }
  return frames
}

/** Returns the text of each stream. */
export function unframe(data: Buffer): { readonly stdout: string; readonly stderr: string } {
  const frames = splitFrames(data)
  const join = (name: Frame['stream']): string =>
    Buffer.concat(frames.filter(({ stream }) => stream === name).map((frame) => frame.data)).toString()
  return { stdout: join('stdout'), stderr: join('stderr') }
}
