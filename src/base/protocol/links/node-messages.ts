import { ADDRESSES_MAX, checkMembers, MEMBERS_MAX, type Member } from '../cluster/map.ts'
import {
  arrayOf,
  type Elements,
  fields,
  flag,
  frameOf,
  frameOfMany,
  integer,
  integerIn,
  integerPair,
  oneOf,
  peerId,
  string,
  tuple
} from '../encoding/head.ts'
import { bytes, converted, list, pair, type ValueOf, varint } from '../encoding/layout.ts'
import { asArray, asBoolean, asInteger, asTuple } from '../encoding/msgpack.ts'
import type { Stamp } from '../history/stamp.ts'
import type { LogId } from '../ids.ts'
import { DISK_LEVELS, LOG_NUMBER_MAX } from '../limits.ts'
import { encodeFrame, FRAME, type Parts } from './frame.ts'

type Head = readonly unknown[]

const GROUPS_MAX = 8_192
const PEERS_MAX = 1_024
/**
 * The maximum number of replica moves in one status message, which keeps them under a fifth of
 * FRAME_HEAD_BYTES_MAX.
 */
export const STATUS_MOVES_MAX = 32

const GROUPS = arrayOf(GROUPS_MAX, integer)
const LOG_NUMBER = integerIn(0, LOG_NUMBER_MAX)

/** The id of a log, and those of two of its replicas. */
const ROUTE = { group: integer, from: integer, to: integer }

// Every strong read waits for a confirmation, so its frames are written by hand for speed.

/** Asks replica `to` to confirm that `from` is still its leader in `term` (ReadIndex). */
export type ConfirmGroup = Readonly<Record<keyof typeof ROUTE | 'term', number>>
const CONFIRM_GROUP: Elements<ConfirmGroup> = {
  width: 4,
  append: (array, { group, from, to, term }) => array.push(group, from, to, term),
  read: (array, at) => ({
    group: asInteger(array[at]),
    from: asInteger(array[at + 1]),
    to: asInteger(array[at + 2]),
    term: asInteger(array[at + 3])
  })
}

interface Round<Group> {
  /** The leader's boot nonce. */
  readonly nonce: number
  readonly round: number
  readonly groups: readonly Group[]
}

const roundOf = <Group>(groups: Elements<readonly Group[]>): Elements<Round<Group>> => ({
  width: 3,
  append(array, value) {
    array.push(value.nonce, value.round)
    groups.append(array, value.groups)
  },
  read: (array, at) => ({
    groups: groups.read(array, at + 2),
    nonce: asInteger(array[at]),
    round: asInteger(array[at + 1])
  })
})

export const CONFIRM = frameOf(
  FRAME.confirm,
  roundOf(arrayOf(GROUPS_MAX, CONFIRM_GROUP, 'the group list of a confirm frame is truncated'))
)
/** Has the nonce and round of the request, and the groups that were not confirmed. */
export const CONFIRM_REPLY = frameOf(FRAME.confirmReply, roundOf(GROUPS))

/** Keeps a frame of index queries well below FRAME_HEAD_BYTES_MAX. */
export const INDEX_QUERIES_MAX = 1_024

/** Follower `from` asks `to`, its leader in `term`, for the commit index. */
export type IndexQuery = ValueOf<typeof INDEX_QUERY>
const INDEX_QUERY = fields({
  /** The follower's boot nonce. */
  nonce: integer,
  id: integer,
  ...ROUTE,
  term: integer
})
export const INDEX_QUERIES = frameOfMany(FRAME.indexQuery, INDEX_QUERIES_MAX, INDEX_QUERY)

export type IndexReply = ValueOf<typeof INDEX_REPLY>
const INDEX_REPLY = fields({
  nonce: integer,
  id: integer,
  /** The commit index, or 0 for a refusal. */
  index: LOG_NUMBER
})
export const INDEX_REPLIES = frameOfMany(FRAME.indexReply, INDEX_QUERIES_MAX, INDEX_REPLY)

export interface ReportedTime {
  /** The sender's cluster time, in Unix ms. */
  readonly time: number
  /** False if `time` is only taken from the sender's wall clock. */
  readonly isKnown: boolean
}

/** Asks a node for its cluster time, and has the sender's monotonic clock. */
export const CLOCK_QUERY = frameOf(FRAME.clock, integer)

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

/** A follower asks its leader for an entry with at least this stamp. */
export const CLOSE_REQUEST = frameOf(FRAME.closeRequest, fields({ group: integer, stamp: integer }))

export type KnownPeer = ValueOf<typeof KNOWN_PEER>
const KNOWN_PEER = tuple(
  fields({ node: peerId, addresses: arrayOf(ADDRESSES_MAX, string(512, 1)) })
)

const MEMBER: Elements<Member> = fields({ replica: integerIn(1), node: peerId, voter: flag })
const MEMBERS = arrayOf(MEMBERS_MAX, MEMBER, 'the member list of a move is truncated')
const GROUP_MOVE = tuple(fields({ group: integer, sentBytes: integer, members: MEMBERS }))

const STATUS_FIELDS = fields({
  epoch: integer,
  /** The sender's wall clock, in Unix ms. */
  wall: integer,
  durableSequence: integer,
  /** The groups that the sender leads, each with its term. */
  led: arrayOf(GROUPS_MAX, integerPair, 'a list of pairs has an odd length'),
  /** The groups that the sender cannot lead because its replica is damaged. */
  ineligible: GROUPS,
  /** The groups that the sender leads and whose members do not match its cluster map yet. */
  moving: GROUPS,
  /** Details on up to STATUS_MOVES_MAX of the `moving` groups, for operators. */
  moves: arrayOf(STATUS_MOVES_MAX, GROUP_MOVE),
  /** The number of moves that have not started; 0 unless the sender leads the system group. */
  waiting: integer,
  disk: oneOf(DISK_LEVELS),
  /** The sender's peers, so that nodes that joined through the same seed find each other. */
  peers: arrayOf(PEERS_MAX, KNOWN_PEER)
})

/** Each node sends its status once a second and on every new link. */
export interface Status extends ValueOf<typeof STATUS_FIELDS> {
  readonly time: ReportedTime
  /** The `ineligible` logs whose state the sender has deleted to make room for a snapshot. */
  readonly discarded?: readonly LogId[]
}

/** Head: [kind, STATUS_FIELDS, time, isKnown (0, 1)], and the discarded logs, if there are any. */
export function encodeStatus(status: Status): Parts {
  const head: unknown[] = [FRAME.status]
  STATUS_FIELDS.append(head, status)
  head.push(status.time.time, status.time.isKnown ? 1 : 0)
  if (status.discarded?.length) head.push(status.discarded)
  return encodeFrame(head)
}

export function decodeStatus(head: Head): Status {
  const end = 1 + STATUS_FIELDS.width
  const status = STATUS_FIELDS.read(asTuple(head, head.length > end + 2 ? end + 3 : end + 2), 1)
  for (const { members } of status.moves) checkMembers(members)
  const time = { time: asInteger(head[end]), isKnown: asInteger(head[end + 1]) === 1 }
  const discarded = head.length > end + 2 && { discarded: GROUPS.read(head, end + 2) }
  return { ...status, time, ...discarded }
}

const CHUNK_FIELDS = fields({
  group: integer,
  /** The leader that began or ordered the transfer. */
  from: integer,
  to: integer,
  /** That leader's term. */
  term: LOG_NUMBER,
  /** Distinguishes the transfers of one node. */
  transfer: integer,
  sequence: integer,
  last: flag
})
const CHUNK = frameOf(FRAME.snapshot, fields({ chunk: CHUNK_FIELDS, metadataLength: integer }))

/** A piece of one group's state, in key order. */
export interface SnapshotChunk extends ValueOf<typeof CHUNK_FIELDS> {
  /** An encoded SnapshotMetadata. */
  readonly metadata: Uint8Array
}

/** Body: the metadata, and then `page`, which is the result of `encodeStatePage`. */
export const encodeSnapshotChunk = (chunk: SnapshotChunk, page: Uint8Array): Parts =>
  CHUNK.encode({ chunk, metadataLength: chunk.metadata.length }, [chunk.metadata, page])

export function decodeSnapshotChunk(
  head: Head,
  body: Uint8Array
): SnapshotChunk & { readonly page: Uint8Array } {
  const length = asInteger(asTuple(head, 2 + CHUNK_FIELDS.width).at(-1), 0, body.length)
  const chunk = CHUNK_FIELDS.read(head, 1)
  return { ...chunk, metadata: body.subarray(0, length), page: body.subarray(length) }
}

/** Acknowledges all chunks below `next`. `done` means that the whole snapshot is durable. */
export type SnapshotReply = ReturnType<typeof SNAPSHOT_REPLY.decode>
export const SNAPSHOT_REPLY = frameOf(
  FRAME.snapshotReply,
  fields({
    ...ROUTE,
    transfer: integer,
    next: integer,
    outcome: oneOf(['more', 'done', 'refused'])
  })
)

/** The leader `from` asks a follower to send `to` a snapshot that has at least `indexMin`. */
export type SnapshotOrder = ReturnType<typeof SNAPSHOT_ORDER.decode>
export const SNAPSHOT_ORDER = frameOf(
  FRAME.snapshotOrder,
  fields({ ...ROUTE, term: LOG_NUMBER, indexMin: LOG_NUMBER })
)

/** Carries an encoded ClusterView. Sent when the map changes, and to peers with an older map. */
export const encodeMapPush = (view: Uint8Array): Parts => encodeFrame([FRAME.map], [view])

/** The state digest of the sender's replica of `group` at applied index `index`. */
export type DigestClaim = ValueOf<typeof DIGEST_CLAIM>
const DIGEST_CLAIM = fields({ group: integer, index: integer, digest: string(128, 1) })
export const DIGESTS = frameOf(
  FRAME.digests,
  arrayOf(2 * GROUPS_MAX, DIGEST_CLAIM, 'the list of digests is truncated')
)

/**
 * Tells the receiver why its link is being closed. `nonce` is the boot nonce of the receiver's
 * process, so that the receiver can ignore a refusal from before its restart.
 */
export const REFUSED = frameOf(FRAME.refused, fields({ reason: string(256), nonce: integer }))

export const REMOVALS_PER_FRAME_MAX = 1_024

const removals = <T>(item: Elements<T>) =>
  arrayOf(REMOVALS_PER_FRAME_MAX, item, 'the list of replica removals is truncated')

/**
 * The query by which a replica that is no longer in the cluster map asks whether it is still a
 * member of its group.
 */
export type RemovalQuery = ValueOf<typeof REMOVAL_QUERY>
const REMOVAL_QUERY = fields({ group: integer, replica: integer })
export const REMOVAL_QUERIES = frameOf(FRAME.removalQuery, removals(REMOVAL_QUERY))

/** Confirms the removal: the replica is not a member as of the committed entry at `index`. */
export type RemovalReply = ValueOf<typeof REMOVAL_REPLY>
const REMOVAL_REPLY = fields({ group: integer, replica: integer, term: integer, index: integer })
export const REMOVAL_REPLIES = frameOf(FRAME.removalReply, removals(REMOVAL_REPLY))

export type StateEntry = readonly [key: Uint8Array, value: Uint8Array]

/** Bounds the memory that decoding a page of tiny entries can take. */
const PAGE_ENTRIES_MAX = 65_536

const STATE_PAGE = list(
  converted(
    varint,
    (count) => Math.min(count, PAGE_ENTRIES_MAX),
    (count) => count
  ),
  pair(bytes(), bytes())
)

export const encodeStatePage = (entries: readonly (readonly [...StateEntry, unknown?])[]) =>
  STATE_PAGE.encode(entries as readonly StateEntry[])

/** Throws Malformed. The entries outlive the frame, so they are views of one copy of it. */
export const decodeStatePage = (page: Uint8Array) => STATE_PAGE.decode(new Uint8Array(page))
