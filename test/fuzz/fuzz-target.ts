import { assert } from '../../src/base/platform/assert.ts'
import { utf8, utf8Text } from '../../src/base/protocol/bytes.ts'
import { CLIENT_HELLO, encodeHello, type Hello } from '../../src/base/protocol/links/handshake.ts'
import type { Channel, Transport } from '../../src/base/transport/transport.ts'
import { SimulatedClient } from '../../src/testing/simulation/client.ts'
import { addressOf } from '../../src/testing/simulation/node.ts'
import { SmallCluster } from './small-cluster.ts'

/** A peer through which a test sends arbitrary frames to a node. */
export interface RawPeer {
  readonly transport: Transport
  readonly received: { readonly frame: Uint8Array; readonly channel: Channel }[]
  isLinked: boolean
}

/** A running cluster with one regular client, to which raw peers can connect. */
export class FuzzTarget {
  readonly cluster: SmallCluster
  readonly #client: SimulatedClient
  #peerCount = 0
  #rounds = 0

  constructor(seed: string) {
    this.cluster = new SmallCluster(seed)
    this.cluster.boot()
    const { sim, network } = this.cluster
    this.#client = new SimulatedClient(sim, network, 'friend', { seeds: [addressOf('node2')] })
  }

  run(ms: number): void {
    this.cluster.run(ms)
  }

  /** Dials node1 from a new raw peer. The node may reject the hello. */
  connectPeer(role: 'client' | 'node', hello: (name: string) => Uint8Array): RawPeer {
    const { sim, network } = this.cluster
    const name = `stranger${++this.#peerCount}`
    const address = role === 'node' ? addressOf(name) : ''
    const transport = network.endpoint(sim.spawn(name), name, role, address)
    const peer: RawPeer = { transport, received: [], isLinked: false }
    transport.start({
      hello: () => hello(name),
      up: () => {
        peer.isLinked = true
      },
      frame: (_, frame, channel) => {
        peer.received.push({ frame, channel })
      },
      down: () => {
        peer.isLinked = false
      },
      dialFailed: () => {}
    })
    transport.dial(addressOf('node1'))
    this.run(20)
    return peer
  }

  expectRunning(): void {
    for (const { name, server } of this.cluster.nodes) {
      assert(server !== undefined, `${name} has crashed`)
    }
  }

  /** Returns one count per node. */
  requestsInFlight(): number[] {
    return this.cluster.nodes.map(({ server }) => server?.requestHandler.inFlight ?? 0)
  }

  /** Asserts that all nodes are running and that eight keys can be written and read back. */
  expectServing(): void {
    this.expectRunning()
    const round = ++this.#rounds
    const keys = Array.from({ length: 8 }, (_, i) => utf8(`probe ${i}`))
    let left = keys.length
    for (const key of keys) {
      const value = utf8(`${round}`)
      const operation = { type: 'put', key, value } as const
      this.#client.call({ kind: 'mutate', operation }, 30_000, (put) => {
        assert(put.ok, `a put failed: ${put.ok ? '' : put.failure.message}`)
        this.#client.call({ kind: 'get', key, consistency: 'strong' }, 30_000, (got) => {
          assert(got.ok && got.kind === 'get', 'a get failed')
          assert(
            utf8Text(got.record?.value ?? utf8('')) === `${round}`,
            'a get did not return the value just written'
          )
          left--
        })
      })
    }
    this.cluster.waitFor(61_000, () => left === 0)
  }
}

export const clientHello = (): Uint8Array => encodeHello(CLIENT_HELLO)

/** The hello of a node that has not joined a cluster yet. */
export const nodeHello = (name: string, more: Partial<Hello> = {}): Uint8Array =>
  encodeHello({
    ...CLIENT_HELLO,
    client: false,
    nodeId: name,
    storeId: 'ab'.repeat(16),
    bootCount: 1,
    addresses: [addressOf(name)],
    ...more
  })
