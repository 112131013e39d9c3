import { openLibp2p } from '../../src/base/transport/mesh/libp2p.ts'
import type { Transport, TransportHandlers } from '../../src/base/transport/transport.ts'

interface CpuUsage {
  readonly user: number
  readonly system: number
}

/** User and system time in microseconds. */
export const cpuMicros = ({ user, system }: CpuUsage): number => user + system

/** Handlers that treat any transport error as fatal. */
export function handlers(
  frame: TransportHandlers['frame'],
  up: TransportHandlers['up']
): TransportHandlers {
  return {
    hello: () => new Uint8Array(0),
    up,
    frame,
    down: (_, reason) => {
      if (reason !== 'closed by the peer') throw new Error(reason)
    },
    dialFailed: (address, failure) => {
      throw new Error(`${address}: ${failure}`)
    }
  }
}

/** Both ends use an all-zero key. */
export async function openTransport(listen: string[]): Promise<Transport> {
  return await openLibp2p({
    privateKey: undefined,
    listen,
    announce: [],
    clusterKey: new Uint8Array(32),
    role: 'node'
  })
}
