import { concatBytes, utf8 } from '../../src/base/protocol/bytes.ts'
import { operationTypeOf } from '../../src/base/protocol/commands/command.ts'
import { asBytes } from '../../src/base/protocol/encoding/msgpack.ts'
import type { DataOperation } from '../../src/base/protocol/keys/operation.ts'
import { FRAME_HEAD_BYTES_MAX } from '../../src/base/protocol/limits.ts'
import { decodeFrame, FRAME } from '../../src/base/protocol/links/frame.ts'
import { decodeRequest } from '../../src/base/protocol/links/request.ts'
import type { Channel } from '../../src/base/transport/transport.ts'
import { decodeGroupMessages } from '../../src/core/raft/codec.ts'
import { SimulatedClient } from '../../src/testing/simulation/client.ts'
import { addressOf } from '../../src/testing/simulation/node.ts'
import { getMany } from '../support/simulation/get-many.ts'
import { SmallCluster } from './small-cluster.ts'

export interface RecordedFrame {
  readonly bytes: Uint8Array
  readonly channel: Channel
}

/** Frames by direction: client to node, node to node, and node to client. */
export interface Recording {
  readonly client: readonly RecordedFrame[]
  readonly peer: readonly RecordedFrame[]
  readonly replies: readonly RecordedFrame[]
}

/** The approximate time of the simulated wall clocks. */
const WALL_MS = 1_700_000_060_000
const FRAMES_PER_CATEGORY_MAX = 5

/** Keeps a few frames of different lengths per category. */
class Corpus {
  readonly #byCategory = new Map<string, Map<number, RecordedFrame>>()

  put(bytes: Uint8Array, channel: Channel): void {
    const category = categoryOf(bytes)
    const samples = this.#byCategory.get(category) ?? new Map<number, RecordedFrame>()
    this.#byCategory.set(category, samples)
    if (samples.size < FRAMES_PER_CATEGORY_MAX && !samples.has(bytes.length)) {
      samples.set(bytes.length, { bytes, channel })
    }
  }

  all(): readonly RecordedFrame[] {
    return [...this.#byCategory.values()].flatMap((samples) => [...samples.values()])
  }
}

/** The category is the frame kind, plus the type of a request or of Raft messages. */
function categoryOf(bytes: Uint8Array): string {
  const { kind, head, body } = decodeFrame(bytes)
  if (kind === FRAME.request) {
    const { kind: requestKind, consistency } = decodeRequest(head, body)
    const operation = requestKind === 'mutate' ? operationTypeOf(body) : ''
    return `request ${requestKind} ${consistency} ${operation}`
  }
  if (kind !== FRAME.raft) return String(kind)
  const batch = decodeGroupMessages(asBytes(head[1], FRAME_HEAD_BYTES_MAX), body)
  return `raft ${[...new Set(batch.map(({ message }) => message.type))].sort()}`
}

/**
 * Records the traffic of a cluster that forms, serves writes and reads, loses a node and restores
 * it from a snapshot. The corpus therefore always matches the current encoders.
 */
export function record(seed: string): Recording {
  const corpora = { client: new Corpus(), peer: new Corpus(), replies: new Corpus() }
  const cluster = new SmallCluster(seed)
  const { sim, network } = cluster
  const endpoint = network.endpoint.bind(network)
  network.endpoint = (process, peer, role, address) => {
    const transport = endpoint(process, peer, role, address)
    const send = transport.send.bind(transport)
    transport.send = (to, parts, channel = 'main') => {
      const isReply = role === 'node' && to.startsWith('client')
      const corpus = isReply ? corpora.replies : role === 'node' ? corpora.peer : corpora.client
      corpus.put(concatBytes([...parts, new Uint8Array(0)]), channel)
      return send(to, parts, channel)
    }
    return transport
  }
  cluster.boot()
  const client = new SimulatedClient(sim, network, 'client1', { seeds: [addressOf('node1')] })
  const [, , third] = cluster.nodes
  runWorkload(cluster, client, 10)
  third?.kill(false)
  runWorkload(cluster, client, 40)
  third?.boot()
  cluster.settle()
  runWorkload(cluster, client, 10)
  // Replicas compare their digests every ten seconds.
  cluster.run(11_000)
  return {
    client: corpora.client.all(),
    peer: corpora.peer.all(),
    replies: corpora.replies.all()
  }
}

/** Runs `count` rounds of every write type and every read consistency. */
function runWorkload(cluster: SmallCluster, client: SimulatedClient, count: number): void {
  let left = 0
  const done = (): void => {
    left--
  }
  for (let i = 0; i < count; i++) {
    const key = utf8(`key ${i % 17}`)
    const changes: DataOperation[] = [
      { type: 'put', key, value: utf8('value'.repeat(i % 9)), ttlMs: 60_000 },
      { type: 'put', key, value: utf8('other'), ifRevision: 3 },
      { type: 'increment', key: utf8('counter'), by: i - 3 },
      { type: 'touch', key },
      { type: 'delete', key: utf8(`key ${i % 5}`) }
    ]
    for (const operation of changes) {
      left++
      client.call({ kind: 'mutate', operation }, 20_000, done)
    }
    const idempotency = { key: utf8(`once ${i}`), digest: new Uint8Array(32), notAfter: WALL_MS }
    left++
    client.call({ kind: 'claim', operation: { type: 'claim', idempotency } }, 20_000, done)
    for (const consistency of ['strong', 'session', 'eventual'] as const) {
      left++
      client.call({ kind: 'get', key, consistency }, 20_000, done)
    }
    left += 3
    const checks = [{ type: 'revision', key, revision: 1 }] as const
    client.call({ kind: 'log-read', group: 1, keys: [key], scans: [], checks }, 20_000, done)
    client.call(getMany([key, utf8(`{key ${i % 17}}`)]), 20_000, done)
    // A node that reads from its own follower sends a query for the commit index.
    const get = { kind: 'get', key, consistency: 'strong' } as const
    cluster.nodes[0]?.server?.localClient.call(get, { timeoutMs: 20_000 }, done)
    cluster.run(20)
  }
  // Cancel a request, to record a cancel frame.
  client.call({ kind: 'get', key: utf8('a'), consistency: 'strong' }, 20_000, () => {})()
  cluster.waitFor(30_000, () => left === 0)
}
