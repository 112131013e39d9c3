import type { Clock } from '../../../base/platform/clock.ts'
import { sumOf } from '../../../base/platform/sum.ts'
import { Tally } from '../../../base/platform/tally.ts'
import type { Holdings } from '../../../base/protocol/access/holdings.ts'
import { issuerOf } from '../../../base/protocol/access/principal.ts'
import type {
  FullTable,
  SharedTable,
  TableSize
} from '../../../base/protocol/health/full-tables.ts'
import { groupName } from '../../../base/protocol/ids.ts'
import { CHECK_MS, RECENT_MS } from '../../../base/protocol/timing.ts'
import type { AccessControl } from '../../auth/access-control.ts'

export interface Usage extends TableSize {
  /** Together, the entries of each principal. Entries of unknown principals may be missing. */
  readonly holdings: readonly Holdings[]
}

/**
 * A caller may add entries until the table is filled up to `ceiling`, and while it holds less than
 * `factor` times the room below that. So it always leaves room for callers that hold less, however
 * many there are. Network switches share their buffers by the same rule, a "dynamic threshold".
 */
interface Rule {
  readonly ceiling: number
  readonly factor: number
}

type Rank = 'admin' | 'user' | 'visitor'

const ALL: Rule = { ceiling: 1, factor: Number.POSITIVE_INFINITY }
/** One user gets 60%. Entries outlast their clients, so the others need room for a long time. */
const REPLICATED_RULES: Readonly<Record<Rank, Rule>> = {
  admin: ALL,
  user: { ceiling: 0.9, factor: 2 },
  visitor: { ceiling: 0.75, factor: 1 / 8 }
}
/** One user gets 90%, because spare room costs memory and file descriptors. */
const TRANSIENT_RULES: Readonly<Record<Rank, Rule>> = {
  admin: ALL,
  user: { ceiling: 0.98, factor: 12 },
  visitor: { ceiling: 0.95, factor: 1 / 8 }
}
/** The factor for all visitors of one issuer together. */
const ISSUER_FACTOR = 4
const REPLICATED_TABLES: ReadonlySet<SharedTable> = new Set([
  'sessions',
  'stored results',
  'locks',
  'idempotency keys',
  'backups',
  'snapshots'
] as const)

/** A power of two, so that sums of such parts of an entry are exact. */
const ENTRY_PARTS = 64
const REPORTED_FILL = 0.9
const ADMIN = [{ permission: 'admin' }] as const
const REPORTED_MAX = 16

type Access = Pick<AccessControl, 'checkPrincipal' | 'counters'>

/** Divides bounded tables among principals, and remembers which tables were full. */
export class Shares {
  readonly #access: Access
  readonly #clock: Pick<Clock, 'monotonic'>
  readonly #full = new Map<string, { readonly table: FullTable; readonly at: number }>()

  constructor(access: Access, clock: Pick<Clock, 'monotonic'>) {
    this.#access = access
    this.#clock = clock
  }

  /** The fullest of the tables that were recently full. */
  get fullTables(): readonly FullTable[] {
    const now = this.#clock.monotonic()
    for (const [name, { at }] of this.#full) if (now - at >= RECENT_MS) this.#full.delete(name)
    return Array.from(this.#full.values(), ({ table }) => table)
      .sort((a, b) => b.used / b.capacity - a.used / a.capacity)
      .slice(0, REPORTED_MAX)
  }

  /** Returns why `principal` may not add `count` entries, if so. The text names no other user. */
  refusal(usage: Usage, principal: string, count = 1): string | undefined {
    const { table, group, capacity, used, holdings } = usage
    const rank = this.#rankOf(principal)
    const rules = REPLICATED_TABLES.has(table) ? REPLICATED_RULES : TRANSIENT_RULES
    const { ceiling, factor } = rules[rank]
    const issuer = issuerOf(principal)
    const held = sumOf(holdings, (each) => each.of(principal))
    const ofIssuer = issuer === undefined ? 0 : sumOf(holdings, ({ issuers }) => issuers.of(issuer))
    const fitsWithout = (entries: number): boolean => {
      const room = ceiling * (capacity - entries) - (used - entries)
      return count <= room && held < factor * room && ofIssuer < ISSUER_FACTOR * room
    }
    // What removed users have left only makes the table smaller, so it uses up no rank's room.
    if (fitsWithout(0) || fitsWithout(this.#ofRemovedUsers(holdings))) return undefined
    this.#record(usage)
    this.#access.counters.of(principal).limited++
    const place = group === undefined ? 'this node' : groupName(group)
    if (rank === 'admin') return `${place} has reached its limit of ${capacity} ${table}`
    return (
      `${place} has no room for more ${table} of ${rank} ${principal}, who holds ` +
      `${Math.ceil(held)}: ${Math.ceil(used)} of ${capacity} are in use, and the rest is kept ` +
      'for others. Retry later'
    )
  }

  /** Reports the table if it is nearly full. */
  observe(usage: Usage): void {
    if (usage.used >= REPORTED_FILL * usage.capacity) this.#record(usage)
  }

  #ofRemovedUsers(holdings: readonly Holdings[]): number {
    const isRemoved = (user: string): boolean =>
      this.#access.checkPrincipal(user, [])?.code === 'unauthenticated'
    const entries = holdings.flatMap(({ users, issuers }) => [
      ...users.entries(),
      ...issuers.entries()
    ])
    return sumOf(entries, ([user, count]) => (isRemoved(user) ? count : 0))
  }

  #rankOf(principal: string): Rank {
    if (issuerOf(principal) !== undefined) return 'visitor'
    return this.#access.checkPrincipal(principal, ADMIN) === undefined ? 'admin' : 'user'
  }

  #record({ holdings, ...size }: Usage): void {
    const name = `${size.table} ${size.group}`
    const at = this.#clock.monotonic()
    const last = this.#full.get(name)
    // Finding the largest holder takes time, so it is not repeated for each refusal.
    if (last !== undefined && at - last.at < CHECK_MS) return
    this.#full.set(name, {
      at,
      table: { ...size, used: Math.ceil(size.used), ...largestHolder(holdings, size.used) }
    })
  }
}

/** The visitors of one user count together. */
function largestHolder(
  holdings: readonly Holdings[],
  used: number
): Omit<FullTable, keyof TableSize> {
  const [users, visitors] = [new Tally(), new Tally()]
  for (const each of holdings) {
    for (const [user, count] of each.users.entries()) if (user !== '') users.add(user, count)
    for (const [issuer, count] of each.issuers.entries()) visitors.add(issuer, count)
  }
  let largest = { user: '', isOfVisitors: false, held: used - users.total - visitors.total }
  for (const tally of [users, visitors]) {
    for (const [user, held] of tally.entries())
      if (held > largest.held) largest = { user, isOfVisitors: tally === visitors, held }
  }
  return { ...largest, held: Math.ceil(largest.held) }
}

/** For a table that is also limited in size: how many average entries `size` amounts to. */
export const entriesFor = (size: number, sizeMax: number, capacity: number): number =>
  Math.ceil((ENTRY_PARTS * size * capacity) / sizeMax) / ENTRY_PARTS

/** The usage of a table, all of whose entries are in `held`. */
export function usageOf(table: SharedTable, capacity: number, held: Holdings): Usage {
  return { table, capacity, used: held.total, holdings: [held] }
}
