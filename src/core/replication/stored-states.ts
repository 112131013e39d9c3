import { panic } from '../../base/platform/assert.ts'
import { type Coroutine, inParallel } from '../../base/platform/coroutine.ts'
import { awaitDisk } from '../../base/platform/disk.ts'
import { isError } from '../../base/platform/errors.ts'
import { Malformed } from '../../base/protocol/bytes.ts'
import { placementOf } from '../../base/protocol/cluster/log-placement.ts'
import type { ClusterMap, Member } from '../../base/protocol/cluster/map.ts'
import { type GroupId, SYSTEM_GROUP } from '../../base/protocol/ids.ts'
import { encodeConfiguration } from '../raft/codec.ts'
import { newLayout } from '../state/log/log-layout.ts'
import { LogState } from '../state/log-state.ts'
import { StateDamaged } from '../state/rows/damage.ts'
import {
  LOCK_PREFIX,
  META_KEY,
  SESSION_PREFIX,
  TRANSACTION_PREFIX
} from '../state/rows/row-keys.ts'
import type { Row } from '../state/rows/rows.ts'
import { decodeMeta, loadSavedState, type Meta } from '../state/saved-state/meta.ts'
import type { StateLimits } from '../state/state-limits.ts'
import { StateMachine } from '../state/state-machine.ts'
import type { WriteBackCache } from '../storage/write-back-cache.ts'

/** All initial members start a log at this position, so their logs match from the start. */
export const INITIAL_POSITION = { index: 1, term: 1 } as const
/** How many partitions of a log are opened at once. Each holds up to 1 MiB of rows in memory. */
const CONCURRENT_OPENS_MAX = 8

export interface StateDeps {
  readonly cache: WriteBackCache
  readonly stateLimits?: Partial<StateLimits> | undefined
}

/** Damage is returned, because it concerns only one log. Any other fault is thrown. */
export type Opening<T> = Coroutine<T | StateDamaged>

export type OpenPartition = (group: GroupId) => Opening<StateMachine>

/** Opens the guests that the layout of `host` lists. */
export function* openGuests(host: StateMachine, open: OpenPartition): Opening<LogState> {
  const { role } = host
  const groups = typeof role === 'object' ? role.guests.map(({ group }) => group) : []
  const guests = yield* openEach(groups, open)
  return isError(guests) ? guests : unlessMalformed(host.group, () => new LogState(host, guests))
}

export function* openEach(
  groups: readonly GroupId[],
  open: OpenPartition
): Opening<StateMachine[]> {
  const states: StateMachine[] = []
  const damage = yield* inParallel(groups, CONCURRENT_OPENS_MAX, open, (state, at) => {
    if (isError(state)) return state
    states[at] = state
    return undefined
  })
  return damage ?? states
}

export function* openStates(deps: StateDeps, group: GroupId): Opening<LogState> {
  const host = yield* openState(deps, group)
  return isError(host) ? host : yield* openGuests(host, (guest) => openState(deps, guest))
}

export function* openState(
  { cache, stateLimits }: StateDeps,
  group: GroupId
): Opening<StateMachine> {
  const table = cache.table(group)
  const scan = (prefix: Uint8Array) =>
    awaitDisk<readonly Row[]>((done) => cache.scan(group, prefix, done))
  try {
    const sessions = yield* scan(SESSION_PREFIX)
    const transactions = yield* scan(TRANSACTION_PREFIX)
    const locks = yield* scan(LOCK_PREFIX)
    const saved = loadSavedState(table.get(META_KEY), { sessions, transactions, locks })
    return new StateMachine({ group, table, limits: stateLimits }, saved)
  } catch (error) {
    return asDamage(group, error)
  }
}

/** A state without rows, for a partition whose own rows are damaged or lost. It must not write. */
export function emptyState(group: GroupId, limits?: Partial<StateLimits>): StateMachine {
  const table = { get: () => undefined, set: () => panic('a state without rows was written') }
  const saved = loadSavedState(undefined, { sessions: [], transactions: [], locks: [] })
  return new StateMachine({ group, table, limits }, saved)
}

function unlessMalformed<T>(group: GroupId, read: () => T): T | StateDamaged {
  try {
    return read()
  } catch (error) {
    return asDamage(group, error)
  }
}

/** Throws `error` unless it shows damage. */
function asDamage(group: GroupId, error: unknown): StateDamaged {
  if (error instanceof StateDamaged) return error
  if (error instanceof Malformed) return new StateDamaged(group, error.message)
  throw error
}

/** Returns undefined if the partition has no readable meta record. */
export function storedMeta(cache: WriteBackCache, group: GroupId): Meta | undefined {
  const meta = unlessMalformed(group, () => {
    const bytes = cache.table(group).get(META_KEY)
    return bytes && decodeMeta(bytes)
  })
  return isError(meta) ? undefined : meta
}

/** Brings the empty partitions of a log to the start of the cluster. */
export function initializeStates(
  map: ClusterMap,
  host: StateMachine,
  guests: readonly StateMachine[]
): LogState {
  if (host.group === SYSTEM_GROUP) host.seedClusterMap(map)
  return beginStates(placementOf(map, host.group)?.members ?? [], host, guests)
}

export function beginStates(
  members: readonly Member[],
  host: StateMachine,
  guests: readonly StateMachine[]
): LogState {
  host.begin(INITIAL_POSITION, encodeConfiguration({ members }))
  for (const guest of guests) guest.begin(INITIAL_POSITION, new Uint8Array(0))
  if (guests.length === 0) return new LogState(host)
  return LogState.create(
    newLayout(INITIAL_POSITION),
    host,
    guests.map((state) => ({ state, termOffset: 0 }))
  )
}

export function initialGuests({ placements }: ClusterMap, host: GroupId): readonly GroupId[] {
  return placements.filter(({ log }) => log === host).map(({ group }) => group)
}
