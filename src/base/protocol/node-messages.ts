import { ByteReader, ByteWriter, Malformed } from './bytes.ts'
import { ADDRESSES_MAX, checkMembers, MEMBERS_MAX, type Member } from './cluster-map.ts'
import type { GroupMove } from './cluster-view.ts'
import { encodeFrame, FRAME } from './frame.ts'
import type { GroupId, LogId, NodeId, ReplicaId } from './ids.ts'
import { DISK_LEVELS, type DiskLevel, LOG_NUMBER_MAX } from './limits.ts'
import { asArray, asBoolean, asChoice, asInteger, asPeerId, asText, asTuple } from './msgpack.ts'
import type { Stamp } from './stamp.ts'

type Parts = readonly Uint8Array[]
type Head = readonly unknown[]

const GROUPS_MAX = 8_192
const PEERS_MAX = 1_024
/**
 * The maximum number of replica moves in one status message, which keeps them under a fifth of
 * FRAME_HEAD_BYTES_MAX.
 */
export const STATUS_MOVES_MAX = 32

/** Asks replica `to` to confirm that `from` is still its leader in `term` (ReadIndex). */
export interface ConfirmGroup {
  readonly group: LogId
  readonly from: ReplicaId
  readonly to: ReplicaId
  readonly term: number
}

/** Head: [kind, sender's boot nonce, round, [group, from, to, term, …]] */
interface Confirm {
  readonly nonce: number
  readonly round: number
  readonly groups: readonly ConfirmGroup[]
}

export function encodeConfirm({ nonce, round, groups }: Confirm): Parts {
  const flat: number[] = []
  for (const { group, from, to, term } of groups) flat.push(group, from, to, term)
  return encodeFrame([FRAME.confirm, nonce, round, flat])
}

export function decodeConfirm(head: Head): Confirm {
  const [, nonce, round, flat] = asTuple(head, 4)
  const numbers = asArray(flat, GROUPS_MAX * 4)
  if (numbers.length % 4 !== 0)
    throw new Malformed('the group list of a confirm frame is truncated')
  const groups: ConfirmGroup[] = []
  for (let i = 0; i < numbers.length; i += 4) {
    groups.push({
      group: asInteger(numbers[i]),
      from: asInteger(numbers[i + 1]),
      to: asInteger(numbers[i + 2]),
      term: asInteger(numbers[i + 3])
    })
  }
  return { nonce: asInteger(nonce), round: asInteger(round), groups }
}

/** Head: [kind, nonce and round of the request, groups that were not confirmed] */
interface ConfirmReply {
  readonly nonce: number
  readonly round: number
  readonly failed: readonly LogId[]
}

export function encodeConfirmReply({ nonce, round, failed }: ConfirmReply): Parts {
  return encodeFrame([FRAME.confirmReply, nonce, round, failed])
}

export function decodeConfirmReply(head: Head): ConfirmReply {
  const [, nonce, round, failed] = asTuple(head, 4)
  const groups = asArray(failed, GROUPS_MAX).map((group) => asInteger(group))
  return { nonce: asInteger(nonce), round: asInteger(round), failed: groups }
}

/** Keeps a frame of index queries well below FRAME_HEAD_BYTES_MAX. */
export const INDEX_QUERIES_MAX = 1_024

/** Follower `from` asks `to`, its leader in `term`, for the commit index. */
export interface IndexQuery extends ConfirmGroup {
  /** The follower's boot nonce. */
  readonly nonce: number
  readonly id: number
}

/** Head: [kind, nonce, id, group, from, to, term, …]. */
export function encodeIndexQueries(queries: readonly IndexQuery[]): Parts {
  const head: number[] = [FRAME.indexQuery]
  for (const { nonce, id, group, from, to, term } of queries)
    head.push(nonce, id, group, from, to, term)
  return encodeFrame(head)
}

export const decodeIndexQueries = (head: Head): readonly IndexQuery[] =>
  asRecords(head, 6, (at) => ({
    nonce: asInteger(head[at]),
    id: asInteger(head[at + 1]),
    group: asInteger(head[at + 2]),
    from: asInteger(head[at + 3]),
    to: asInteger(head[at + 4]),
    term: asInteger(head[at + 5])
  }))

export interface IndexReply extends Pick<IndexQuery, 'nonce' | 'id'> {
  /** The commit index, or 0 for a refusal. */
  readonly index: number
}

/** Head: [kind, nonce, id, index, …]. */
export function encodeIndexReplies(replies: readonly IndexReply[]): Parts {
  const head: number[] = [FRAME.indexReply]
  for (const { nonce, id, index } of replies) head.push(nonce, id, index)
  return encodeFrame(head)
}

export const decodeIndexReplies = (head: Head): readonly IndexReply[] =>
  asRecords(head, 3, (at) => ({
    nonce: asInteger(head[at]),
    id: asInteger(head[at + 1]),
    index: asInteger(head[at + 2], 0, LOG_NUMBER_MAX)
  }))

/** Decodes the records of `width` fields that follow the kind. `read` must check every field. */
function asRecords<T>(head: Head, width: number, read: (at: number) => T): readonly T[] {
  const { length } = asArray(head, 1 + width * INDEX_QUERIES_MAX, 1 + width)
  const records: T[] = []
  for (let at = 1; at < length; at += width) records.push(read(at))
  return records
}

/** Decodes a flat list of pairs: [group, number, group, number, …]. */
function asPairs(value: unknown): [GroupId, number][] {
  const numbers = asArray(value, GROUPS_MAX * 2)
  if (numbers.length % 2 !== 0) throw new Malformed('a list of pairs has an odd length')
  const pairs: [GroupId, number][] = []
  for (let i = 0; i < numbers.length; i += 2) {
    pairs.push([asInteger(numbers[i]), asInteger(numbers[i + 1])])
  }
  return pairs
}

export interface ReportedTime {
  /** The sender's cluster time, in Unix ms. */
  readonly time: number
  /** False if `time` is only taken from the sender's wall clock. */
  readonly isKnown: boolean
}

/** Asks a node for its cluster time. Head: [kind, the sender's monotonic clock] */
export const encodeClockQuery = (queriedAt: number): Parts => encodeFrame([FRAME.clock, queriedAt])

export const decodeClockQuery = (head: Head): number => asInteger(asTuple(head, 2)[1])

/** Head: [kind, the clock in the query, time, isKnown, any stamp] */
export interface ClockReply extends ReportedTime {
  readonly queriedAt: number
  /** As in a reply to a request. */
  readonly stamp?: Stamp | undefined
}

export function encodeClockReply({ queriedAt, time, isKnown, stamp }: ClockReply): Parts {
  return encodeFrame([FRAME.clockReply, queriedAt, time, isKnown, ...(stamp ? [stamp] : [])])
}

export function decodeClockReply(head: Head): ClockReply {
  const [, queriedAt, time, isKnown, stamp] = asArray(head, 5, 4)
  return {
    queriedAt: asInteger(queriedAt),
    time: asInteger(time),
    isKnown: asBoolean(isKnown),
    stamp: stamp === undefined ? undefined : asInteger(stamp)
  }
}

/** A follower asks its leader for an entry with at least this stamp. Head: [kind, group, stamp] */
export const encodeCloseRequest = (group: GroupId, stamp: Stamp): Parts =>
  encodeFrame([FRAME.closeRequest, group, stamp])

export function decodeCloseRequest(head: Head): { readonly group: GroupId; readonly stamp: Stamp } {
  const [, group, stamp] = asTuple(head, 3)
  return { group: asInteger(group), stamp: asInteger(stamp) }
}

export interface KnownPeer {
  readonly node: NodeId
  readonly addresses: readonly string[]
}

/** Each node sends its status once a second and on every new link. */
export interface Status {
  readonly epoch: number
  /** The sender's wall clock, in Unix ms. */
  readonly wall: number
  /** The sender's cluster time, and whether it is reliable. Undefined in protocol version 1. */
  readonly time: { readonly time: number; readonly isKnown: boolean } | undefined
  readonly durableSequence: number
  /** The groups that the sender leads, as [group, term]. */
  readonly led: readonly (readonly [GroupId, number])[]
  /** The groups that the sender cannot lead because its replica is damaged. */
  readonly ineligible: readonly GroupId[]
  /** The logs among those whose state it has deleted to make room for a snapshot. */
  readonly discarded?: readonly LogId[]
  /** The groups that the sender leads and whose members do not match its cluster map yet. */
  readonly moving: readonly GroupId[]
  /** Details on up to STATUS_MOVES_MAX of the `moving` groups, for operators. */
  readonly moves: readonly GroupMove[]
  /** The number of moves that have not started; 0 unless the sender leads the system group. */
  readonly waiting: number
  readonly disk: DiskLevel
  /** The sender's peers, so that nodes that joined through the same seed find each other. */
  readonly peers: readonly KnownPeer[]
}

/**
 * Head: [kind, epoch, wall, durableSequence, [group, term, …], ineligible, moving, moves, waiting,
 * disk (0 ok, 1 low, 2 full), peers]. From version 2 on, time and isKnown (0, 1) follow, and from
 * version 4 on the discarded logs, if there are any.
 */
export function encodeStatus(status: Status): Parts {
  const { epoch, wall, durableSequence, led, ineligible, moving, waiting } = status
  const known = status.peers.map(({ node, addresses }) => [node, addresses])
  const disk = DISK_LEVELS.indexOf(status.disk)
  const moves = status.moves.map(({ group, members, sentBytes }) => {
    const flat = members.flatMap(({ replica, node, voter }) => [replica, node, voter])
    return [group, sentBytes, flat]
  })
  const groups = [led.flat(), ineligible, moving, moves, waiting]
  const { time } = status
  const reported = time === undefined ? [] : [time.time, time.isKnown ? 1 : 0]
  const clocks = [epoch, wall, durableSequence]
  const discarded = status.discarded?.length ? [status.discarded] : []
  return encodeFrame([FRAME.status, ...clocks, ...groups, disk, known, ...reported, ...discarded])
}

export function decodeStatus(head: Head): Status {
  const length = head.length === 13 || head.length === 14 ? head.length : 11
  const [, epoch, wall, durableSequence, ...rest] = asTuple(head, length)
  const [flat, ineligible, moving, moves, waiting, disk, known, time, isKnown, discarded] = rest
  const asGroups = (groups: unknown): readonly GroupId[] =>
    asArray(groups, GROUPS_MAX).map((group) => asInteger(group))
  const peers = asArray(known, PEERS_MAX).map((one) => {
    const [node, addresses] = asTuple(one, 2)
    return { node: asPeerId(node), addresses: asAddresses(addresses) }
  })
  return {
    epoch: asInteger(epoch),
    wall: asInteger(wall),
    time:
      time === undefined ? undefined : { time: asInteger(time), isKnown: asInteger(isKnown) === 1 },
    durableSequence: asInteger(durableSequence),
    led: asPairs(flat),
    ineligible: asGroups(ineligible),
    ...(discarded !== undefined && { discarded: asGroups(discarded) }),
    moving: asGroups(moving),
    moves: asArray(moves, STATUS_MOVES_MAX).map(asMove),
    waiting: asInteger(waiting),
    disk: asChoice(disk, DISK_LEVELS),
    peers
  }
}

function asMove(value: unknown): GroupMove {
  const [group, sentBytes, memberFields] = asTuple(value, 3)
  const flat = asArray(memberFields, MEMBERS_MAX * 3)
  if (flat.length % 3 !== 0) throw new Malformed('the member list of a move is truncated')
  const members: Member[] = []
  for (let i = 0; i < flat.length; i += 3) {
    const [replica, node, voter] = flat.slice(i, i + 3)
    members.push({ replica: asInteger(replica, 1), node: asPeerId(node), voter: asBoolean(voter) })
  }
  checkMembers(members)
  return { group: asInteger(group), members, sentBytes: asInteger(sentBytes) }
}

function asAddresses(value: unknown): readonly string[] {
  return asArray(value, ADDRESSES_MAX).map((address) => asText(address, 512, 1))
}

/** A piece of one group's state, in key order. Body: encodeStatePage. */
export interface SnapshotChunk {
  readonly group: GroupId
  /** The leader that began or ordered the transfer. */
  readonly from: ReplicaId
  readonly to: ReplicaId
  /** That leader's term. */
  readonly term: number
  /** Distinguishes the transfers of one node. */
  readonly transfer: number
  readonly sequence: number
  readonly last: boolean
  /** An encoded SnapshotMetadata. */
  readonly metadata: Uint8Array
}

/**
 * Head: [kind, group, from, to, term, transfer, sequence, last, metadata length]. The metadata
 * precedes `body`.
 */
export function encodeSnapshotChunk(chunk: SnapshotChunk, body: Uint8Array): Parts {
  const { group, from, to, term, transfer, sequence, last, metadata } = chunk
  const head = [FRAME.snapshot, group, from, to, term, transfer, sequence, last, metadata.length]
  return encodeFrame(head, [metadata, body])
}

export function decodeSnapshotChunk(
  head: Head,
  body: Uint8Array
): SnapshotChunk & { readonly page: Uint8Array } {
  const [, group, from, to, term, transfer, sequence, last, metadataLength] = asTuple(head, 9)
  const length = asInteger(metadataLength, 0, body.length)
  return {
    group: asInteger(group),
    from: asInteger(from),
    to: asInteger(to),
    term: asInteger(term, 0, LOG_NUMBER_MAX),
    transfer: asInteger(transfer),
    sequence: asInteger(sequence),
    last: asBoolean(last),
    metadata: body.subarray(0, length),
    page: body.subarray(length)
  }
}

/** Acknowledges all chunks below `next`. `done` means that the whole snapshot is durable. */
export interface SnapshotReply {
  readonly group: GroupId
  readonly from: ReplicaId
  readonly to: ReplicaId
  readonly transfer: number
  readonly next: number
  readonly outcome: 'more' | 'done' | 'refused'
}

const OUTCOMES = ['more', 'done', 'refused'] as const

/** Head: [kind, group, from, to, transfer, next, index in OUTCOMES] */
export function encodeSnapshotReply(reply: SnapshotReply): Parts {
  const { group, from, to, transfer, next, outcome } = reply
  const head = [FRAME.snapshotReply, group, from, to, transfer, next, OUTCOMES.indexOf(outcome)]
  return encodeFrame(head)
}

export function decodeSnapshotReply(head: Head): SnapshotReply {
  const [, group, from, to, transfer, next, outcome] = asTuple(head, 7)
  return {
    group: asInteger(group),
    from: asInteger(from),
    to: asInteger(to),
    transfer: asInteger(transfer),
    next: asInteger(next),
    outcome: asChoice(outcome, OUTCOMES)
  }
}

/** The leader `from` asks a follower to send `to` a snapshot that has at least `indexMin`. */
export interface SnapshotOrder extends Pick<SnapshotChunk, 'group' | 'from' | 'to' | 'term'> {
  readonly indexMin: number
}

export const encodeSnapshotOrder = ({ group, from, to, term, indexMin }: SnapshotOrder): Parts =>
  encodeFrame([FRAME.snapshotOrder, group, from, to, term, indexMin])

export function decodeSnapshotOrder(head: Head): SnapshotOrder {
  const [, group, from, to, term, indexMin] = asTuple(head, 6)
  return {
    group: asInteger(group),
    from: asInteger(from),
    to: asInteger(to),
    term: asInteger(term, 0, LOG_NUMBER_MAX),
    indexMin: asInteger(indexMin, 0, LOG_NUMBER_MAX)
  }
}

/** Carries an encoded ClusterView. Sent when the map changes, and to peers with an older map. */
export const encodeMapPush = (view: Uint8Array): Parts => encodeFrame([FRAME.map], [view])

/** The state digest of the sender's replica of `group` at applied index `index`. */
export interface DigestClaim {
  readonly group: GroupId
  readonly index: number
  readonly digest: string
}

const DIGEST_LENGTH_MAX = 128

/** Head: [kind, [group, index, digest, …]] */
export function encodeDigests(claims: readonly DigestClaim[]): Parts {
  const flat: unknown[] = []
  for (const { group, index, digest } of claims) flat.push(group, index, digest)
  return encodeFrame([FRAME.digests, flat])
}

export function decodeDigests(head: Head): DigestClaim[] {
  const flat = asArray(asTuple(head, 2)[1], GROUPS_MAX * 6)
  if (flat.length % 3 !== 0) throw new Malformed('the list of digests is truncated')
  const claims: DigestClaim[] = []
  for (let i = 0; i < flat.length; i += 3) {
    const digest = asText(flat[i + 2], DIGEST_LENGTH_MAX, 1)
    claims.push({ group: asInteger(flat[i]), index: asInteger(flat[i + 1]), digest })
  }
  return claims
}

/**
 * Tells the receiver why its link is being closed. `bootNonce` identifies the receiver's process,
 * so that the receiver can ignore a refusal from before its restart.
 */
export const encodeRefused = (reason: string, bootNonce: number): Parts =>
  encodeFrame([FRAME.refused, reason, bootNonce])

export function decodeRefused(head: Head): { readonly reason: string; readonly nonce: number } {
  const [, reason, nonce] = asTuple(head, 3)
  return { reason: asText(reason, 256), nonce: asInteger(nonce) }
}

export const REMOVALS_PER_FRAME_MAX = 1_024

/**
 * The query by which a replica that is no longer in the cluster map asks whether it is still a
 * member of its group.
 */
export interface RemovalQuery {
  readonly group: GroupId
  readonly replica: ReplicaId
}

/** Confirms the removal: the replica is not a member as of the committed entry at `index`. */
export interface RemovalReply extends RemovalQuery {
  readonly term: number
  readonly index: number
}

/** Head: [kind, [group, replica, …]] */
export function encodeRemovalQueries(queries: readonly RemovalQuery[]): Parts {
  return encodeFrame([
    FRAME.removalQuery,
    queries.flatMap(({ group, replica }) => [group, replica])
  ])
}

export function decodeRemovalQueries(head: Head): readonly RemovalQuery[] {
  return readTuples(head, 2).map(([group = 0, replica = 0]) => ({ group, replica }))
}

/** Head: [kind, [group, replica, term, index, …]] */
export function encodeRemovalReplies(replies: readonly RemovalReply[]): Parts {
  const flat = replies.flatMap((one) => [one.group, one.replica, one.term, one.index])
  return encodeFrame([FRAME.removalReply, flat])
}

export function decodeRemovalReplies(head: Head): readonly RemovalReply[] {
  return readTuples(head, 4).map(([group = 0, replica = 0, term = 0, index = 0]) => {
    return { group, replica, term, index }
  })
}

function readTuples(head: Head, size: number): readonly (readonly number[])[] {
  const numbers = asArray(asTuple(head, 2)[1], REMOVALS_PER_FRAME_MAX * size)
  if (numbers.length % size !== 0) throw new Malformed('the list of replica removals is truncated')
  const tuples: number[][] = []
  for (let i = 0; i < numbers.length; i += size) {
    tuples.push(numbers.slice(i, i + size).map((number) => asInteger(number)))
  }
  return tuples
}

export type StateEntry = readonly [key: Uint8Array, value: Uint8Array]

/** Bounds the memory that decoding a page of tiny entries can take. */
const PAGE_ENTRIES_MAX = 65_536

/** Layout: count varint, then per entry key and value, each with its length. */
export function encodeStatePage(
  entries: readonly (readonly [...StateEntry, unknown?])[]
): Uint8Array {
  let bytes = 8
  for (const [key, value] of entries) bytes += key.length + value.length + 16
  const writer = new ByteWriter(bytes).varint(entries.length)
  for (const [key, value] of entries) writer.bytes(key).bytes(value)
  return writer.finish()
}

/** Throws Malformed. The entries outlive the frame, so they are views of one copy of it. */
export function decodeStatePage(bytes: Uint8Array): StateEntry[] {
  const reader = new ByteReader(new Uint8Array(bytes))
  const count = reader.varint()
  const entries: StateEntry[] = []
  for (let i = 0; i < Math.min(count, PAGE_ENTRIES_MAX); i++) {
    entries.push([reader.bytes(), reader.bytes()])
  }
  reader.end()
  return entries
}
