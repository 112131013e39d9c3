import { once } from 'node:events'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'
import { setTimeout as wait } from 'node:timers/promises'

export interface LinkSpeed {
  readonly roundTripMs: number
  /** For each direction of each connection. */
  readonly mbitPerSecond: number
}

const SEGMENT_BYTES = 16 * 1024
/** A proxy reads this far ahead of the link, so that a late timer does not lower the rate. */
const READ_AHEAD_MS = 50

/** Opens a proxy for a loopback port, and returns its port. It does not keep the process alive. */
export async function openProxy(port: number, speed: () => LinkSpeed): Promise<number> {
  const server = createServer((near) => {
    const far = connect(port, '127.0.0.1')
    carry(near, far, speed)
    carry(far, near, speed)
  })
  await once(server.listen(0, '127.0.0.1').unref(), 'listening')
  return (server.address() as AddressInfo).port
}

function carry(from: Socket, to: Socket, speed: () => LinkSpeed): void {
  let freeAt = 0
  let delivered = Promise.resolve()
  const deliver = (bytes: number, arrive: () => void): void => {
    const { roundTripMs, mbitPerSecond } = speed()
    freeAt = Math.max(freeAt, performance.now()) + bytes / (125 * mbitPerSecond)
    const dueAt = freeAt + roundTripMs / 2
    delivered = delivered.then(() => until(dueAt)).then(arrive)
  }
  // An error is followed by `close`, which ends the other side too.
  from.setNoDelay().on('error', () => {})
  from.on('close', () => deliver(0, () => to.destroySoon()))
  from.on('data', (chunk: Buffer) => {
    for (let at = 0; at < chunk.length; at += SEGMENT_BYTES) {
      const segment = chunk.subarray(at, at + SEGMENT_BYTES)
      deliver(segment.length, () => to.write(segment))
    }
    from.pause()
    void until(freeAt - READ_AHEAD_MS).then(() => from.resume())
  })
}

async function until(time: number): Promise<void> {
  const ms = time - performance.now()
  if (ms >= 1) await wait(ms)
}
