import * as fc from 'fast-check'
import { ByteWriter, concatBytes } from '../../src/base/protocol/bytes.ts'
import type { ClusterMap, Member } from '../../src/base/protocol/cluster/map.ts'
import {
  type ClusterView,
  decodeClusterView,
  encodeClusterView
} from '../../src/base/protocol/cluster/view.ts'
import { encodeCommand } from '../../src/base/protocol/commands/command.ts'
import { TRANSACTION_ID } from '../../src/base/protocol/commit/transaction.ts'
import type { DataOperation } from '../../src/base/protocol/keys/operation.ts'
import { DISK_LEVELS, VALUE_BYTES_MAX } from '../../src/base/protocol/limits.ts'
import { decodeFrame, encodeFrame, FRAME } from '../../src/base/protocol/links/frame.ts'
import {
  encodeMapPush,
  encodeStatePage,
  encodeStatus
} from '../../src/base/protocol/links/node-messages.ts'
import {
  encodeRequest,
  FOLLOWER_READS,
  type Request
} from '../../src/base/protocol/links/request.ts'
import { KEYS } from '../../src/base/protocol/reads/get-many.ts'
import { transactionOperations } from '../support/state/transaction-arbitraries.ts'
import { edgeInteger } from './corruption.ts'
import type { RecordedFrame } from './recorded-traffic.ts'

// Generators of well-formed frames that no correct node or client would send.

const group = fc.oneof({ weight: 6, arbitrary: fc.nat(6) }, { weight: 1, arbitrary: edgeInteger })
/** The cluster has 15 replicas, so the last two ids are unknown. */
const replica = fc.integer({ min: 1, max: 17 })
const flag = fc.boolean()
const shortBytes = fc.uint8Array({ maxLength: 24 })

const frame = (parts: readonly Uint8Array[]): RecordedFrame => ({
  bytes: concatBytes([...parts]),
  channel: 'main'
})

const name = fc.constantFrom('node1', 'node2', 'node3', 'stranger1', 'nobody', '')
const member: fc.Arbitrary<Member> = fc.record({ replica: edgeInteger, node: name, voter: flag })

/** Generates altered copies of the cluster maps in `views`. */
export function forgedMap(views: readonly ClusterView[]): fc.Arbitrary<RecordedFrame> {
  const settings = fc.record({
    partitions: fc.constantFrom(1, 2, 4, 8, 1_024, 65_536),
    replicas: fc.constantFrom(1, 3, 32),
    replaceAfterMs: fc.maxSafeNat(),
    movesMax: fc.maxSafeNat(),
    moveBytesPerSecond: fc.maxSafeNat(),
    hash: fc.constant('xxh64-0' as const)
  })
  const placement = fc.record({
    group: fc.nat(9),
    members: fc.array(member, { maxLength: 4 })
  })
  const placements = fc
    .uniqueArray(placement, { selector: (it) => it.group, maxLength: 8 })
    .map((all) => all.toSorted((a, b) => a.group - b.group))
  const changes: fc.Arbitrary<Partial<ClusterMap>> = fc.record(
    {
      epoch: edgeInteger,
      clusterVersion: edgeInteger,
      nextReplica: edgeInteger,
      settings,
      placements,
      nodes: fc.constant([])
    },
    { requiredKeys: [] }
  )
  const leaders = fc.array(name, { maxLength: 9 })
  return fc.tuple(fc.constantFrom(...views), changes, leaders).map(([view, change, led]) => {
    const forgery = {
      map: { ...view.map, ...change },
      leaders: led,
      unreachable: [],
      low: led,
      full: [],
      moving: [],
      waiting: 0
    }
    return frame(encodeMapPush(encodeClusterView(forgery)))
  })
}

const rowPage = fc.array(fc.tuple(shortBytes, shortBytes), { maxLength: 3 }).map(encodeStatePage)

/** Status, read confirmation, commit index, staleness, digest and snapshot reply frames. */
export const forgedStatus: fc.Arbitrary<RecordedFrame> = fc.oneof(
  fc
    .record({
      epoch: edgeInteger,
      wall: edgeInteger,
      time: fc.record({ time: edgeInteger, isKnown: fc.boolean() }),
      durableSequence: edgeInteger,
      led: fc.array(fc.tuple(group, edgeInteger), { maxLength: 6 }),
      moving: fc.array(fc.nat(), { maxLength: 4 }),
      moves: fc.array(
        fc.record({
          group,
          members: fc.array(member, { maxLength: 3 }),
          sentBytes: edgeInteger
        }),
        { maxLength: 4 }
      ),
      waiting: edgeInteger,
      ineligible: fc.array(group, { maxLength: 6 }),
      disk: fc.constantFrom(...DISK_LEVELS),
      peers: fc.constant([])
    })
    .map((status) => frame(encodeStatus(status))),
  fc
    .tuple(
      fc.constantFrom(FRAME.confirm, FRAME.confirmReply),
      edgeInteger,
      edgeInteger,
      fc.array(fc.oneof(group, replica, edgeInteger), { maxLength: 12 })
    )
    .map((head) => frame(encodeFrame(head))),
  fc
    .tuple(edgeInteger, edgeInteger, group, replica, replica, fc.oneof(fc.nat(3), edgeInteger))
    .map((head) => frame(encodeFrame([FRAME.indexQuery, ...head]))),
  fc
    .tuple(edgeInteger, edgeInteger, edgeInteger)
    .map((head) => frame(encodeFrame([FRAME.indexReply, ...head]))),
  edgeInteger.map((queriedAt) => frame(encodeFrame([FRAME.clock, queriedAt]))),
  fc
    .tuple(fc.constant(FRAME.clockReply), edgeInteger, edgeInteger, fc.boolean())
    .map((head) => frame(encodeFrame(head))),
  fc
    .array(fc.tuple(group, edgeInteger, fc.string({ minLength: 1, maxLength: 20 })), {
      maxLength: 5
    })
    .map((claims) => frame(encodeFrame([FRAME.digests, claims.flat()]))),
  fc
    .tuple(group, replica, replica, fc.nat(3), edgeInteger, fc.nat(2))
    .map((head) => frame(encodeFrame([FRAME.snapshotReply, ...head]))),
  fc
    .tuple(fc.tuple(edgeInteger, fc.nat(2), group, group), rowPage)
    .map(([head, page]) => frame(encodeFrame([FRAME.rowQuery, ...head], [page]))),
  fc
    .tuple(fc.tuple(edgeInteger, fc.nat(2)), rowPage)
    .map(([head, page]) => frame(encodeFrame([FRAME.rowReply, ...head], [page]))),
  fc
    .tuple(group, replica, replica, edgeInteger, edgeInteger)
    .chain((head) => fc.tuple(fc.constant(head), fc.array(fc.tuple(edgeInteger, fc.nat(3)))))
    .map(([head, anchors]) => frame(encodeFrame([FRAME.entryQuery, ...head, anchors]))),
  fc.tuple(group, edgeInteger).map((head) => frame(encodeFrame([FRAME.closeRequest, ...head]))),
  fc
    .tuple(group, fc.nat(30), fc.nat(30), fc.nat(3), edgeInteger)
    .map((head) => frame(encodeFrame([FRAME.snapshotOrder, ...head]))),
  group.map((log) => frame(encodeFrame([FRAME.snapshotRequest, log])))
)

const key = fc.oneof(
  fc.constantFrom('probe 1', 'key 1', 'counter').map((text) => Buffer.from(text)),
  fc.uint8Array({ minLength: 1, maxLength: 8 })
)
const limits = { ifRevision: edgeInteger, ttlMs: edgeInteger }
const operation: fc.Arbitrary<DataOperation> = fc.oneof(
  fc.record(
    { type: fc.constant('put' as const), key, value: shortBytes, ...limits },
    { requiredKeys: ['type', 'key', 'value'] }
  ),
  fc.record(
    { type: fc.constant('delete' as const), key, ifRevision: edgeInteger },
    { requiredKeys: ['type', 'key'] }
  ),
  fc.record(
    {
      type: fc.constant('increment' as const),
      key,
      by: fc.maxSafeInteger(),
      ifRevision: edgeInteger
    },
    { requiredKeys: ['type', 'key', 'by'] }
  ),
  fc.record(
    { type: fc.constant('touch' as const), key, ...limits },
    { requiredKeys: ['type', 'key'] }
  )
)
const idempotency = fc.record({
  key: fc.uint8Array({ minLength: 1, maxLength: 128 }),
  digest: fc.uint8Array({ minLength: 32, maxLength: 32 }),
  notAfter: edgeInteger
})
const session = fc.constantFrom('0'.repeat(32), 'f'.repeat(32), '12'.repeat(16))
const transactional = transactionOperations({
  key,
  data: operation,
  count: edgeInteger,
  group: group.filter((it) => it > 0 && it < 2 ** 32),
  session,
  result: fc.record({ type: fc.constantFrom('written', 'deleted'), revision: edgeInteger })
})
const command = fc
  .record({
    session,
    seq: edgeInteger,
    ackedUpTo: edgeInteger,
    knownApplied: edgeInteger,
    operation: fc.oneof(
      operation,
      transactional,
      fc.record({
        type: fc.constant('write-batch' as const),
        writes: fc.array(fc.option(fc.record({ group, operation }), { nil: undefined }))
      }),
      fc.record({
        type: fc.constant('clear' as const),
        span: fc.record({ start: shortBytes, end: fc.option(shortBytes, { nil: undefined }) }),
        keysMax: fc.integer({ min: 1, max: 3 })
      }),
      fc.record({ type: fc.constant('claim' as const), idempotency }),
      fc.record({ type: fc.constant('once' as const), idempotency, operation }),
      fc.constant({ type: 'tick' as const }),
      fc.record({ type: fc.constant('register-node' as const), node: shortBytes })
    )
  })
  .map(encodeCommand)

const transactionName = fc.record({ session, seq: edgeInteger }).map((id) => {
  const writer = new ByteWriter(32)
  TRANSACTION_ID.write(writer, id)
  return writer.finish().slice()
})

/** Generates requests with arbitrary groups, epochs, applied indexes and bodies. */
export function forgedRequest(clusterId: string): fc.Arbitrary<RecordedFrame> {
  return fc
    .record({
      id: edgeInteger,
      kind: fc.constantFrom<Request['kind']>(
        'get',
        'get-many',
        'log-read',
        'mutate',
        'mutate',
        'basis',
        'map',
        'outcome'
      ),
      clusterId: fc.constantFrom(clusterId, clusterId, clusterId, '', 'ab'.repeat(16)),
      group: group.filter((it) => it < 2 ** 32),
      epoch: edgeInteger,
      timeoutMs: fc.constantFrom(0, 1, 100, 5_000, 600_000),
      consistency: fc.constantFrom<Request['consistency']>('strong', 'session', 'eventual'),
      minApplied: edgeInteger,
      principal: fc.string({ maxLength: 9 }),
      trace: fc.string({ maxLength: 9 }),
      body: fc.oneof(
        { weight: 6, arbitrary: command },
        { weight: 2, arbitrary: key },
        { weight: 2, arbitrary: fc.array(key).map(KEYS.encode) },
        { weight: 1, arbitrary: transactionName },
        { weight: 1, arbitrary: fc.uint8Array() },
        {
          weight: 1,
          arbitrary: fc
            .constantFrom(VALUE_BYTES_MAX, 9 * 2 ** 20)
            .map((size) => new Uint8Array(size))
        }
      )
    })
    .chain((request) => {
      const variants = FOLLOWER_READS.has(request.kind)
        ? [{ ...request, allowsFollower: true as const }]
        : []
      return fc.constantFrom<Request>(request, ...variants)
    })
    .map((request) => frame(encodeRequest(request)))
}

/** The maps in `corpus`. */
export function viewsIn(corpus: readonly RecordedFrame[]): ClusterView[] {
  const frames = corpus.map(({ bytes }) => decodeFrame(bytes))
  return frames.flatMap(({ kind, body }) => (kind === FRAME.map ? [decodeClusterView(body)] : []))
}
