import * as fc from 'fast-check'
import { concatBytes } from '../../src/base/protocol/bytes.ts'
import type { Member } from '../../src/base/protocol/cluster/map.ts'
import type { ClusterView } from '../../src/base/protocol/cluster/view.ts'
import { encodeFrame, FRAME } from '../../src/base/protocol/links/frame.ts'
import {
  encodeSnapshotChunk,
  encodeStatePage
} from '../../src/base/protocol/links/node-messages.ts'
import {
  encodeConfiguration,
  encodeGroupMessages,
  encodeSnapshotMetadata,
  type GroupMessage
} from '../../src/core/raft/codec.ts'
import type { Entry, Message, SnapshotMetadata } from '../../src/core/raft/types.ts'
import { encodeBody } from '../../src/core/state/log/log-entry.ts'
import { edgeInteger } from './corruption.ts'
import { forgedState } from './forged-state.ts'
import type { RecordedFrame } from './recorded-traffic.ts'

// Generators of well-formed Raft and snapshot frames that no correct replica would send.

/** Whether terms and indexes stay near those of the test cluster or include extreme values. */
export type NumberRange = 'plausible' | 'extreme'

interface Numbers {
  readonly index: fc.Arbitrary<number>
  readonly term: fc.Arbitrary<number>
}

/** After a high term a replica ignores lower terms, so long sequences need plausible numbers. */
const NUMBERS: Readonly<Record<NumberRange, Numbers>> = {
  plausible: { index: fc.nat(24), term: fc.nat(7) },
  extreme: { index: fc.oneof(fc.nat(24), edgeInteger), term: fc.oneof(fc.nat(7), edgeInteger) }
}
const flag = fc.boolean()
const NAMES = ['node1', 'node2', 'node3', 'stranger1', 'nobody', '']

const SINGLE_VOTER = { members: [{ replica: 1, node: 'node1', voter: true }] }

interface Route {
  readonly group: number
  readonly from: number
  readonly to: number
}

/** Generates mostly routes between existing replicas of a group, to the replica on `node`. */
function routesTo(view: ClusterView, node: string): fc.Arbitrary<Route> {
  const existing = fc
    .tuple(fc.constantFrom(...view.map.placements), fc.nat())
    .map(([{ group, members }, i]) => {
      const to = members.find((member) => member.node === node)?.replica ?? 1
      const others = members.filter(({ replica }) => replica !== to)
      return { group, from: others[i % others.length]?.replica ?? 1, to }
    })
  const replica = fc.integer({ min: 1, max: 17 })
  return fc.oneof(
    { weight: 20, arbitrary: existing },
    { weight: 1, arbitrary: fc.record({ group: fc.nat(6), from: replica, to: replica }) }
  )
}

const member: fc.Arbitrary<Member> = fc.record({
  replica: fc.integer({ min: 1, max: 17 }),
  node: fc.constantFrom(...NAMES),
  voter: flag
})

const configuration = fc
  .uniqueArray(member, { selector: (it) => it.replica, minLength: 1, maxLength: 4 })
  .map((members) => ({
    members: [{ ...(members[0] as Member), voter: true }, ...members.slice(1)]
  }))

type Data = Pick<Entry, 'kind' | 'data'>

const log: fc.Arbitrary<readonly Data[]> = fc.array(
  fc.oneof(
    fc.constant<Data>({ kind: 'command', data: encodeBody(1_700_000_000_000, []) }),
    fc.constant<Data>({ kind: 'empty', data: new Uint8Array(0) }),
    configuration.map<Data>((it) => ({ kind: 'configuration', data: encodeConfiguration(it) }))
  ),
  { maxLength: 4 }
)

function messageOf(route: Route, { index, term }: Numbers): fc.Arbitrary<Message> {
  const envelope = { from: fc.constant(route.from), to: fc.constant(route.to), term }
  const append = fc
    .record({ ...envelope, previousIndex: index, previousTerm: term, commit: index, log })
    .map(({ log: list, ...fields }) => {
      const first = fields.previousIndex + 1
      const own = Math.max(fields.term, fields.previousTerm)
      const entries = list.map((entry, i) => ({ index: first + i, term: own, ...entry }))
      return { type: 'append' as const, ...fields, term: own, entries }
    })
  const fields = { rejected: flag, index, hintIndex: index, hintTerm: term }
  const voteFields = { lastIndex: index, lastTerm: term, transfer: flag }
  return fc.oneof(
    { weight: 3, arbitrary: append },
    fc.record({ type: fc.constant('append-reply' as const), ...envelope, ...fields }),
    fc.record({ type: fc.constant('heartbeat' as const), ...envelope, commit: index }),
    fc.record({
      type: fc.constantFrom('vote' as const, 'pre-vote' as const),
      ...envelope,
      ...voteFields
    }),
    fc.record({
      type: fc.constantFrom('vote-reply' as const, 'pre-vote-reply' as const),
      ...envelope,
      rejected: flag
    }),
    fc.record({
      type: fc.constantFrom('heartbeat-reply' as const, 'timeout-now' as const),
      ...envelope
    })
  )
}

/** Generates Raft messages to `node` with arbitrary terms and indexes. */
export function forgedRaftMessages(
  view: ClusterView,
  node: string,
  range: NumberRange
): fc.Arbitrary<RecordedFrame> {
  const one = routesTo(view, node).chain((route) =>
    messageOf(route, NUMBERS[range]).map(
      (message): GroupMessage => ({ group: route.group, message })
    )
  )
  return fc.array(one, { minLength: 1, maxLength: 4 }).map((batch) => {
    const { head, bodies } = encodeGroupMessages(batch)
    const bytes = concatBytes([...encodeFrame([FRAME.raft, head], bodies)])
    return { bytes, channel: 'main' }
  })
}

const { index, term } = NUMBERS.extreme
const snapshotMetadata: fc.Arbitrary<SnapshotMetadata> = fc.record({ index, term, configuration })
const shortBytes = fc.uint8Array({ maxLength: 24 })
const stateEntry = fc.tuple(
  fc.oneof(
    shortBytes,
    fc
      .tuple(fc.constantFrom(...'mcskiq'), shortBytes)
      .map(([first, rest]) => Uint8Array.of(first.charCodeAt(0), ...rest))
  ),
  shortBytes
)

/** Generates snapshot chunks with random records. */
export function forgedSnapshotChunk(view: ClusterView, node: string): fc.Arbitrary<RecordedFrame> {
  return fc
    .record({
      ends: routesTo(view, node),
      term,
      transfer: fc.nat(1),
      sequence: fc.nat(2),
      last: flag,
      metadata: snapshotMetadata,
      entries: fc.array(stateEntry, { maxLength: 6 })
    })
    .map(({ ends: route, entries, metadata: at, ...rest }) => {
      const chunk = { ...route, ...rest, metadata: encodeSnapshotMetadata(at) }
      const bytes = concatBytes([...encodeSnapshotChunk(chunk, encodeStatePage(entries))])
      return { bytes, channel: 'bulk' }
    })
}

/** Generates a complete snapshot in one chunk, from a peer that is not the leader. */
export function forgedSnapshot(view: ClusterView, node: string): fc.Arbitrary<RecordedFrame> {
  return fc
    .record({
      ends: routesTo(view, node),
      transfer: fc.nat(9),
      entries: forgedState
    })
    .map(({ ends: route, entries, ...rest }) => {
      const metadata = { index: 1_000, term: 1, configuration: SINGLE_VOTER }
      const chunk = {
        ...route,
        ...rest,
        term: 9,
        sequence: 0,
        last: true,
        metadata: encodeSnapshotMetadata(metadata)
      }
      const bytes = concatBytes([...encodeSnapshotChunk(chunk, encodeStatePage(entries))])
      return { bytes, channel: 'bulk' }
    })
}
