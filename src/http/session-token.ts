import type { ScanQuery } from '../operations/scan.ts'
import { PARTIAL_SESSION_SINCE } from '../protocol/formats.ts'
import { type ClusterId, type GroupId, groupOfPartition } from '../protocol/ids.ts'
import { partitionOf } from '../protocol/partitioning.ts'
import { isKnownExpired, mergeExpiries, type ObservedExpiry } from '../protocol/read.ts'
import type { CallOperation, CallOutcome, MinApplied } from '../routing/types.ts'
import { BadRequest } from './url-keys.ts'

// A session over HTTP is what its caller has seen: of each group the highest applied index that an
// answer came from, and which keys an eventual read found over. It travels as text, so that any
// node can go on with it:
//
//   1.CLUSTER.GROUP-INDEX_GROUP-INDEX…
//   2.CLUSTER.REVISION-TIME.GROUP-INDEX_GROUP-INDEX…
//
// The first number is the version, CLUSTER the first 16 digits of the cluster's id, and the numbers
// are in base 36: some eight characters for each group that the caller has used. Where a key was
// over by a clock alone, GROUP-INDEX-REVISION-TIME, the two of its Lapse.
//
// Version 1 has all groups that the caller has used, ascending. Version 2 is for a caller who has
// used more than fit into a header: it has those that were used last, the latest first, and the
// lapse of all others, if there is one. A session read of another group is a strong read. Nodes of
// cluster version 1 do not know it.

const PART = '[0-9a-z]+-[0-9a-z]+(-[0-9a-z]+-[0-9a-z]+)?'
const PARTS = `${PART}(_${PART})*`
const OF = '[0-9a-f]{16}'
/** What may come in `keymesh-session`. */
export const TOKEN_PATTERN = `^(1\\.${OF}|2\\.${OF}\\.([0-9a-z]+-[0-9a-z]+)?)\\.${PARTS}$`

/**
 * By default nginx takes 4 KiB of headers from a server, all of them together, and answers 502 if
 * there are more: also to a write that is done.
 */
export const TOKEN_LENGTH_MAX = 3_072
/** For all before the groups. */
const HEAD_LENGTH_MAX = 64

const TOKEN = new RegExp(TOKEN_PATTERN)
const CLUSTER_DIGITS = 16
const BASE = 36
const GROUP_MAX = 0xffff_ffff

/** What a caller has seen, by group. */
export type Floors = ReadonlyMap<GroupId, MinApplied>

export interface SessionState {
  readonly minApplied: Floors
  /** Set: the caller has used other groups, too, and this is what it saw end there. */
  readonly others?: { readonly observedExpiry: ObservedExpiry | undefined } | undefined
}

/** The cluster as far as tokens depend on it. */
export interface TokenCluster {
  readonly id: ClusterId
  /** Undefined: the node has no map yet. */
  readonly map: () => MapFacts | undefined
}

interface MapFacts {
  readonly clusterVersion: number
  readonly settings: { readonly partitions: number }
}

const NOTHING_SEEN: SessionState = { minApplied: new Map() }

/** Whether it has the form of one; it may be of another cluster. */
export function isToken(text: string): boolean {
  return TOKEN.test(text)
}

/**
 * What a caller has seen who shows `token`. Throws BadRequest unless it is one of `cluster`; while
 * that is empty, the node does not know its cluster, and takes any.
 */
export function sessionOf(token: string | undefined, cluster: ClusterId): SessionState {
  if (token === undefined) return NOTHING_SEEN
  if (!isToken(token)) throw malformed()
  const [version, of, ...rest] = token.split('.')
  if (cluster !== '' && of !== cluster.slice(0, CLUSTER_DIGITS)) {
    throw badToken('keymesh-session is of another cluster: begin without it')
  }
  const floors = floorsOf(rest.at(-1) ?? '')
  if (version === '2')
    return { minApplied: floors, others: { observedExpiry: lapseOf(rest[0]?.split('-') ?? []) } }
  let last = -1
  for (const group of floors.keys()) {
    if (group <= last) throw malformed()
    last = group
  }
  return { minApplied: floors }
}

function floorsOf(parts: string): Floors {
  const floors = new Map<GroupId, MinApplied>()
  for (const part of parts.split('_')) {
    const [of = '', index = '', ...tail] = part.split('-')
    const group = number(of, GROUP_MAX)
    if (floors.has(group)) throw malformed()
    const applied = number(index)
    const observedExpiry = lapseOf(tail)
    floors.set(group, observedExpiry === undefined ? { applied } : { applied, observedExpiry })
  }
  return floors
}

function lapseOf([revision, time]: readonly string[]): ObservedExpiry | undefined {
  if (revision === undefined || time === undefined) return undefined
  return { revision: number(revision), expiresAt: number(time) }
}

interface Told extends MinApplied {
  readonly group: GroupId
}

/**
 * What a caller has seen who had seen `state` and is told of `groups` now. `isEventual`: by answers
 * that may be older than what it had seen.
 */
export function stateAfter(
  { minApplied, others }: SessionState,
  groups: readonly Told[],
  isEventual = false
): SessionState {
  const latest = new Map<GroupId, MinApplied>()
  let dropped = others?.observedExpiry
  for (const { group, applied, observedExpiry } of groups) {
    const floor = latest.get(group) ?? minApplied.get(group)
    const both = mergeExpiries(floor?.observedExpiry, observedExpiry)
    // It is not known how far the caller had seen this group: its next session read stays strong.
    if (floor === undefined && others !== undefined && isEventual)
      dropped = mergeExpiries(dropped, both)
    else
      latest.set(group, { applied: Math.max(applied, floor?.applied ?? 0), observedExpiry: both })
  }
  for (const [group, floor] of minApplied) if (!latest.has(group)) latest.set(group, floor)
  return { minApplied: latest, others: others && { observedExpiry: dropped } }
}

/** Undefined: the caller has seen nothing. */
export function tokenOf(
  { minApplied, others }: SessionState,
  cluster: TokenCluster
): string | undefined {
  if (minApplied.size === 0) return undefined
  const of = cluster.id.slice(0, CLUSTER_DIGITS)
  if (others === undefined) {
    const ascending =
      minApplied.size === 1 ? [...minApplied] : [...minApplied].sort(([a], [b]) => a - b)
    const token = `1.${of}.${ascending.map(partOf).join('_')}`
    if (token.length <= TOKEN_LENGTH_MAX) return token
    if ((cluster.map()?.clusterVersion ?? 1) < PARTIAL_SESSION_SINCE) return token
  }
  const parts: string[] = []
  let left = TOKEN_LENGTH_MAX - HEAD_LENGTH_MAX
  let observedExpiry = others?.observedExpiry
  for (const entry of minApplied) {
    const part = partOf(entry)
    left -= part.length + 1
    if (left >= 0) parts.push(part)
    else observedExpiry = mergeExpiries(observedExpiry, entry[1].observedExpiry)
  }
  return `2.${of}.${observedExpiry === undefined ? '' : textOf(observedExpiry)}.${parts.join('_')}`
}

/** A token that is too long for an answer, as nodes gave them before, with what fits of it. */
export function shortened(token: string, cluster: TokenCluster): string {
  if (token.length <= TOKEN_LENGTH_MAX || !isToken(token)) return token
  return tokenOf(sessionOf(token, ''), { ...cluster, id: token.split('.')[1] ?? '' }) ?? token
}

type Read = Extract<CallOperation, { readonly kind: 'get' }>

/** How a call runs for a caller who has seen something. */
export interface InSession {
  readonly operation: CallOperation
  /** Records that the caller has seen the end of, though the answer may still have them. */
  readonly observedExpiry: ObservedExpiry | undefined
}

/** A `session` read is bound by what its caller has seen, not by what others asked this node. */
export function inSession(
  operation: CallOperation,
  { minApplied, others }: SessionState,
  cluster: TokenCluster
): InSession {
  if (operation.kind !== 'get' || operation.consistency !== 'session') {
    return { operation, observedExpiry: undefined }
  }
  if (others === undefined || minApplied.has(groupOf(operation, cluster))) {
    return { operation: { ...operation, minApplied }, observedExpiry: undefined }
  }
  return {
    operation: { ...operation, consistency: 'strong' },
    observedExpiry: others.observedExpiry
  }
}

/** 0, which is no partition: nobody knows yet. */
function groupOf({ key }: Read, { map }: TokenCluster): GroupId {
  const partitions = map()?.settings.partitions
  return partitions === undefined ? 0 : groupOfPartition(partitionOf(key, partitions))
}

export function withoutPast(
  outcome: CallOutcome,
  observedExpiry: ObservedExpiry | undefined
): CallOutcome {
  if (observedExpiry === undefined || !outcome.ok || outcome.kind !== 'get') return outcome
  const { record } = outcome
  return record !== undefined && isKnownExpired(record, observedExpiry)
    ? { ...outcome, record: undefined }
    : outcome
}

/** The same for a scan of `groups`, which is of one consistency. */
export function scanInSession(
  { minApplied, others }: SessionState,
  groups: readonly GroupId[]
): {
  readonly how: Pick<ScanQuery, 'consistency' | 'minApplied'>
  readonly observedExpiry: ObservedExpiry | undefined
} {
  if (others === undefined || groups.every((group) => minApplied.has(group))) {
    return { how: { consistency: 'session', minApplied }, observedExpiry: undefined }
  }
  let { observedExpiry } = others
  for (const floor of minApplied.values())
    observedExpiry = mergeExpiries(observedExpiry, floor.observedExpiry)
  return { how: { consistency: 'strong' }, observedExpiry }
}

/** What an answer says of the moment it shows; a call that failed shows none. */
export function momentHeaders(
  operation: CallOperation,
  outcome: CallOutcome,
  { state, cluster }: { readonly state: SessionState; readonly cluster: TokenCluster }
): Readonly<Record<string, string>> {
  if (!outcome.ok || outcome.kind === 'transact' || outcome.kind === 'watch') return {}
  const isEventual = operation.kind === 'get' && operation.consistency === 'eventual'
  const token = tokenOf(stateAfter(state, [outcome], isEventual), cluster)
  const session = token === undefined ? {} : { 'keymesh-session': token }
  if (!isEventual || outcome.kind !== 'get') return session
  return { ...session, 'keymesh-staleness-ms': String(outcome.stalenessMs) }
}

function partOf([group, { applied, observedExpiry }]: readonly [GroupId, MinApplied]): string {
  const pair = `${group.toString(BASE)}-${applied.toString(BASE)}`
  return observedExpiry === undefined ? pair : `${pair}-${textOf(observedExpiry)}`
}

const textOf = ({ revision, expiresAt }: ObservedExpiry): string =>
  `${revision.toString(BASE)}-${expiresAt.toString(BASE)}`

/** Throws BadRequest unless `text` is a number as `partOf` writes it. */
function number(text: string, max = Number.MAX_SAFE_INTEGER): number {
  const value = Number.parseInt(text, BASE)
  if (value <= max && value.toString(BASE) === text) return value
  throw malformed()
}

const malformed = (): BadRequest => badToken('keymesh-session must be a token as we gave it, whole')

const badToken = (message: string): BadRequest => new BadRequest(message, 'invalid_argument', true)
