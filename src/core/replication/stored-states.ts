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
  readonly stateLimits: Partial<StateLimits> | undefined
  /** May be called several times, also with StateDamaged. */
  readonly fatal: (fault: Error) => void
  readonly isClosed: () => boolean
}

type OpenPartition = (group: GroupId, done: (state: StateMachine) => void) => void

/** Opens the guests that the layout of `host` lists. */
export function openGuests(
  host: StateMachine,
  open: OpenPartition,
  fatal: (fault: Error) => void,
  done: (states: LogState) => void
): void {
  const { role } = host
  const groups = typeof role === 'object' ? role.guests.map(({ group }) => group) : []
  openEach(groups, open, (guests) => {
    const states = unlessMalformed(host.group, () => new LogState(host, guests))
    if (isError(states)) fatal(states)
    else done(states)
  })
}

export function openEach(
  groups: readonly GroupId[],
  open: OpenPartition,
  done: (states: readonly StateMachine[]) => void
): void {
  const states: StateMachine[] = []
  let [next, remaining] = [0, groups.length]
  const openNext = (): void => {
    const at = next++
    if (at >= groups.length) return
    open(groups[at] as GroupId, (state) => {
      states[at] = state
      if (--remaining === 0) done(states)
      else openNext()
    })
  }
  if (remaining === 0) done(states)
  for (let i = 0; i < CONCURRENT_OPENS_MAX; i++) openNext()
}

export function openStates(
  deps: StateDeps,
  group: GroupId,
  done: (states: LogState) => void
): void {
  const open: OpenPartition = (one, opened) => openState(deps, one, opened)
  open(group, (host) => openGuests(host, open, deps.fatal, done))
}

export function openState(
  deps: StateDeps,
  group: GroupId,
  done: (state: StateMachine) => void
): void {
  const options = { group, table: deps.cache.table(group), limits: deps.stateLimits }
  const scan = (prefix: Uint8Array, next: (rows: readonly Row[]) => void): void => {
    deps.cache.scan(group, prefix, (fault, rows) => {
      if (deps.isClosed()) return
      if (fault === undefined) next(rows)
      else deps.fatal(fault)
    })
  }
  scan(SESSION_PREFIX, (sessions) => {
    scan(TRANSACTION_PREFIX, (transactions) => {
      scan(LOCK_PREFIX, (locks) => {
        const state = unlessMalformed(group, () => {
          const saved = loadSavedState(options.table.get(META_KEY), {
            sessions,
            transactions,
            locks
          })
          return new StateMachine(options, saved)
        })
        if (isError(state)) deps.fatal(state)
        else done(state)
      })
    })
  })
}

function unlessMalformed<T>(group: GroupId, read: () => T): T | StateDamaged {
  try {
    return read()
  } catch (error) {
    if (error instanceof StateDamaged) return error
    if (!(error instanceof Malformed)) throw error
    return new StateDamaged(group, error.message)
  }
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
