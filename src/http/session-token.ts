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
const ID = '[0-9a-f]{16}'
/** What may come in `keymesh-session`. */
export const TOKEN_PATTERN = `^(1\\.${ID}|2\\.${ID}\\.([0-9a-z]+-[0-9a-z]+)?)\\.${PARTS}$`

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
export type MinAppliedByGroup = ReadonlyMap<GroupId, MinApplied>

export interface SessionState {
  readonly minApplied: MinAppliedByGroup
  /** Set: the caller has used other groups, too, and this is what it saw end there. */
  readonly omitted?: { readonly observedExpiry: ObservedExpiry | undefined } | undefined
}

/** The cluster as far as tokens depend on it. */
export interface TokenCluster {
  readonly id: ClusterId
  /** Undefined: the node has no map yet. */
  readonly map: () => MapSummary | undefined
}

interface MapSummary {
  readonly clusterVersion: number
  readonly settings: { readonly partitions: number }
}

const EMPTY_SESSION: SessionState = { minApplied: new Map() }

/** Whether it has the form of one; it may be of another cluster. */
export function isToken(text: string): boolean {
  return TOKEN.test(text)
}

/**
 * What a caller has seen who shows `token`. Throws BadRequest unless it is one of `cluster`; while
 * that is empty, the node does not know its cluster, and takes any.
 */
export function decodeToken(token: string | undefined, cluster: ClusterId): SessionState {
  if (token === undefined) return EMPTY_SESSION
  if (!isToken(token)) throw malformed()
  const [version, id, ...rest] = token.split('.')
  if (cluster !== '' && id !== cluster.slice(0, CLUSTER_DIGITS)) {
    throw badToken('keymesh-session is of another cluster: begin without it')
  }
  const minApplied = decodeGroups(rest.at(-1) ?? '')
  if (version === '2')
    return { minApplied, omitted: { observedExpiry: decodeExpiry(rest[0]?.split('-') ?? []) } }
  let last = -1
  for (const group of minApplied.keys()) {
    if (group <= last) throw malformed()
    last = group
  }
  return { minApplied }
}

function decodeGroups(parts: string): MinAppliedByGroup {
  const minApplied = new Map<GroupId, MinApplied>()
  for (const part of parts.split('_')) {
    const [id = '', index = '', ...tail] = part.split('-')
    const group = decodeNumber(id, GROUP_MAX)
    if (minApplied.has(group)) throw malformed()
    const applied = decodeNumber(index)
    const observedExpiry = decodeExpiry(tail)
    minApplied.set(group, observedExpiry === undefined ? { applied } : { applied, observedExpiry })
  }
  return minApplied
}

function decodeExpiry([revision, time]: readonly string[]): ObservedExpiry | undefined {
  if (revision === undefined || time === undefined) return undefined
  return { revision: decodeNumber(revision), expiresAt: decodeNumber(time) }
}

interface GroupProgress extends MinApplied {
  readonly group: GroupId
}

/**
 * What a caller has seen who had seen `state` and is told of `groups` now. `isEventual`: by answers
 * that may be older than what it had seen.
 */
export function stateAfter(
  { minApplied, omitted }: SessionState,
  groups: readonly GroupProgress[],
  isEventual = false
): SessionState {
  const latest = new Map<GroupId, MinApplied>()
  let omittedExpiry = omitted?.observedExpiry
  for (const { group, applied, observedExpiry } of groups) {
    const previous = latest.get(group) ?? minApplied.get(group)
    const merged = mergeExpiries(previous?.observedExpiry, observedExpiry)
    // It is not known how far the caller had seen this group: its next session read stays strong.
    if (previous === undefined && omitted !== undefined && isEventual)
      omittedExpiry = mergeExpiries(omittedExpiry, merged)
    else
      latest.set(group, {
        applied: Math.max(applied, previous?.applied ?? 0),
        observedExpiry: merged
      })
  }
  for (const [group, previous] of minApplied) if (!latest.has(group)) latest.set(group, previous)
  return { minApplied: latest, omitted: omitted && { observedExpiry: omittedExpiry } }
}

/** Undefined: the caller has seen nothing. */
export function encodeToken(
  { minApplied, omitted }: SessionState,
  cluster: TokenCluster
): string | undefined {
  if (minApplied.size === 0) return undefined
  const id = cluster.id.slice(0, CLUSTER_DIGITS)
  if (omitted === undefined) {
    const ascending =
      minApplied.size === 1 ? [...minApplied] : [...minApplied].sort(([a], [b]) => a - b)
    const token = `1.${id}.${ascending.map(encodeGroup).join('_')}`
    if (token.length <= TOKEN_LENGTH_MAX) return token
    if ((cluster.map()?.clusterVersion ?? 1) < PARTIAL_SESSION_SINCE) return token
  }
  const parts: string[] = []
  let remaining = TOKEN_LENGTH_MAX - HEAD_LENGTH_MAX
  let observedExpiry = omitted?.observedExpiry
  for (const entry of minApplied) {
    const part = encodeGroup(entry)
    remaining -= part.length + 1
    if (remaining >= 0) parts.push(part)
    else observedExpiry = mergeExpiries(observedExpiry, entry[1].observedExpiry)
  }
  const expiry = observedExpiry === undefined ? '' : encodeExpiry(observedExpiry)
  return `2.${id}.${expiry}.${parts.join('_')}`
}

/** A token that is too long for an answer, as nodes gave them before, with what fits of it. */
export function shortenToken(token: string, cluster: TokenCluster): string {
  if (token.length <= TOKEN_LENGTH_MAX || !isToken(token)) return token
  return encodeToken(decodeToken(token, ''), { ...cluster, id: token.split('.')[1] ?? '' }) ?? token
}

type Read = Extract<CallOperation, { readonly kind: 'get' }>

/** How a call runs for a caller who has seen something. */
export interface SessionCall {
  readonly operation: CallOperation
  /** Records that the caller has seen the end of, though the answer may still have them. */
  readonly observedExpiry: ObservedExpiry | undefined
}

/** A `session` read is bound by what its caller has seen, not by what others asked this node. */
export function inSession(
  operation: CallOperation,
  { minApplied, omitted }: SessionState,
  cluster: TokenCluster
): SessionCall {
  if (operation.kind !== 'get' || operation.consistency !== 'session') {
    return { operation, observedExpiry: undefined }
  }
  if (omitted === undefined || minApplied.has(groupOf(operation, cluster))) {
    return { operation: { ...operation, minApplied }, observedExpiry: undefined }
  }
  return {
    operation: { ...operation, consistency: 'strong' },
    observedExpiry: omitted.observedExpiry
  }
}

/** 0, which is no partition: nobody knows yet. */
function groupOf({ key }: Read, { map }: TokenCluster): GroupId {
  const partitions = map()?.settings.partitions
  return partitions === undefined ? 0 : groupOfPartition(partitionOf(key, partitions))
}

export function hideExpired(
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
  { minApplied, omitted }: SessionState,
  groups: readonly GroupId[]
): {
  readonly readOptions: Pick<ScanQuery, 'consistency' | 'minApplied'>
  readonly observedExpiry: ObservedExpiry | undefined
} {
  if (omitted === undefined || groups.every((group) => minApplied.has(group))) {
    return { readOptions: { consistency: 'session', minApplied }, observedExpiry: undefined }
  }
  let { observedExpiry } = omitted
  for (const previous of minApplied.values())
    observedExpiry = mergeExpiries(observedExpiry, previous.observedExpiry)
  return { readOptions: { consistency: 'strong' }, observedExpiry }
}

/** What an answer says of the moment it shows; a call that failed shows none. */
export function sessionHeaders(
  operation: CallOperation,
  outcome: CallOutcome,
  { state, cluster }: { readonly state: SessionState; readonly cluster: TokenCluster }
): Readonly<Record<string, string>> {
  if (!outcome.ok || outcome.kind === 'transact' || outcome.kind === 'watch') return {}
  const isEventual = operation.kind === 'get' && operation.consistency === 'eventual'
  const token = encodeToken(stateAfter(state, [outcome], isEventual), cluster)
  const session = token === undefined ? {} : { 'keymesh-session': token }
  if (!isEventual || outcome.kind !== 'get') return session
  return { ...session, 'keymesh-staleness-ms': String(outcome.stalenessMs) }
}

function encodeGroup([group, { applied, observedExpiry }]: readonly [GroupId, MinApplied]): string {
  const pair = `${group.toString(BASE)}-${applied.toString(BASE)}`
  return observedExpiry === undefined ? pair : `${pair}-${encodeExpiry(observedExpiry)}`
}

const encodeExpiry = ({ revision, expiresAt }: ObservedExpiry): string =>
  `${revision.toString(BASE)}-${expiresAt.toString(BASE)}`

/** Throws BadRequest unless `text` is a number as `partOf` writes it. */
function decodeNumber(text: string, max = Number.MAX_SAFE_INTEGER): number {
  const value = Number.parseInt(text, BASE)
  if (value <= max && value.toString(BASE) === text) return value
  throw malformed()
}

const malformed = (): BadRequest => badToken('keymesh-session must be a token as we gave it, whole')

const badToken = (message: string): BadRequest => new BadRequest(message, 'invalid_argument', true)
