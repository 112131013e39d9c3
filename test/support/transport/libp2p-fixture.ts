import { createServer } from 'node:net'
import {
  type Libp2pTransport,
  type Libp2pTransportOptions,
  openLibp2p
} from '../../../src/base/transport/mesh/libp2p.ts'
import { generateIdentity, peerIdOf } from '../../../src/base/transport/mesh/libp2p-host.ts'
import type { Transport } from '../../../src/base/transport/transport.ts'
import type { TransportFixture } from './transport-harness.ts'

const TIMEOUT_MS = 15_000
const POLL_MS = 2

/** Resolves when `condition` is true; rejects after TIMEOUT_MS. */
export async function until(condition: () => boolean, description: string): Promise<void> {
  const end = performance.now() + TIMEOUT_MS
  while (!condition()) {
    if (performance.now() > end) throw new Error(`timed out waiting for ${description}`)
    await new Promise((resolve) => setTimeout(resolve, POLL_MS))
  }
}

/** Returns a loopback port that was free a moment ago. */
export async function freePort(): Promise<number> {
  const server = createServer()
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
  const address = server.address()
  await new Promise((resolve) => server.close(resolve))
  if (address === null || typeof address === 'string') throw new Error('the server has no TCP port')
  return address.port
}

export interface Libp2pFixture extends TransportFixture {
  openWith(options: Partial<Libp2pTransportOptions>): Promise<Libp2pTransport>
}

/** Creates transports on loopback sockets. `close` stops all of them. */
export async function libp2pFixture(): Promise<Libp2pFixture> {
  const open: Transport[] = []
  const identities = new Map<string, Uint8Array>()
  const deadAddress = `/ip4/127.0.0.1/tcp/${await freePort()}`
  const openWith = async (options: Partial<Libp2pTransportOptions>): Promise<Libp2pTransport> => {
    const role = options.role ?? 'node'
    const transport = await openLibp2p({
      privateKey: undefined,
      listen: role === 'node' ? ['/ip4/127.0.0.1/tcp/0'] : [],
      announce: [],
      clusterKey: undefined,
      role,
      ...options
    })
    open.push(transport)
    return transport
  }
  return {
    openWith,
    open: async (role, self) => {
      const key =
        (self === undefined ? undefined : identities.get(self)) ?? (await generateIdentity())
      identities.set(peerIdOf(key), key)
      return openWith({ role, privateKey: key })
    },
    until,
    // Longer than any exchange on loopback takes.
    settle: () => new Promise((resolve) => setTimeout(resolve, 150)),
    deadAddress,
    close: async () => {
      await Promise.all(open.map((transport) => new Promise<void>((done) => transport.stop(done))))
    }
  }
}
