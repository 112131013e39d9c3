import type { Clock } from '../../../base/platform/clock.ts'
import { Tally } from '../../../base/platform/tally.ts'
import { issuerOf } from '../../../base/protocol/access/principal.ts'
import type {
  FullTable,
  SharedTable,
  TableSize
} from '../../../base/protocol/health/full-tables.ts'
import { groupName } from '../../../base/protocol/ids.ts'
import type { AccessControl } from '../../auth/access-control.ts'

export interface Usage extends TableSize {
  /** Together, the entries of each principal. Entries of unknown principals may be missing. */
  readonly holdings: readonly Tally[]
}

/**
 * A caller may add entries until the table is filled up to `ceiling`, and while it holds less than
 * `factor` times the room below that. So it always leaves room for callers that hold less, however
 * many there are. Network switches share their buffers by the same rule, a "dynamic threshold".
 */
const RULES = {
  admin: { ceiling: 1, factor: Number.POSITIVE_INFINITY },
  user: { ceiling: 0.9, factor: 2 },
  visitor: { ceiling: 0.75, factor: 1 / 8 }
} as const

const ADMIN = [{ permission: 'admin' }] as const
/** A table is reported for this long after it was last full. */
const REPORT_MS = 60_000
/** Finding the largest holder takes time, so it is not repeated for each refusal. */
const RECOUNT_MS = 1_000
const REPORTED_MAX = 16

type Access = Pick<AccessControl, 'checkPrincipal'>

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
    for (const [name, { at }] of this.#full) if (now - at >= REPORT_MS) this.#full.delete(name)
    return Array.from(this.#full.values(), ({ table }) => table)
      .sort((a, b) => b.used / b.capacity - a.used / a.capacity)
      .slice(0, REPORTED_MAX)
  }

  /** Returns why `principal` may not add `count` entries, if so. The text names no other user. */
  refusal(usage: Usage, principal: string, count = 1): string | undefined {
    const { table, group, capacity, used, holdings } = usage
    const rank = this.#rankOf(principal)
    const { ceiling, factor } = RULES[rank]
    const room = ceiling * capacity - used
    const held = holdings.reduce((sum, tally) => sum + tally.of(principal), 0)
    if (count <= room && held < factor * room) return undefined
    this.#record(usage)
    const place = group === undefined ? 'this node' : groupName(group)
    if (rank === 'admin') return `${place} has reached its limit of ${capacity} ${table}`
    return (
      `${place} has no room for more ${table} of ${rank} ${principal}, who holds ${held}: ` +
      `${used} of ${capacity} are in use, and the rest is kept for others. Retry later`
    )
  }

  /** Reports the table if only the reserve of the admins is left. */
  observe(usage: Usage): void {
    if (usage.used >= RULES.user.ceiling * usage.capacity) this.#record(usage)
  }

  #rankOf(principal: string): keyof typeof RULES {
    if (issuerOf(principal) !== undefined) return 'visitor'
    return this.#access.checkPrincipal(principal, ADMIN) === undefined ? 'admin' : 'user'
  }

  #record({ holdings, ...size }: Usage): void {
    const name = `${size.table} ${size.group}`
    const at = this.#clock.monotonic()
    const last = this.#full.get(name)
    if (last !== undefined && at - last.at < RECOUNT_MS) return
    this.#full.set(name, { at, table: { ...size, ...largestHolder(holdings, size.used) } })
  }
}

/** The visitors of one user count together. */
function largestHolder(holdings: readonly Tally[], used: number): Omit<FullTable, keyof TableSize> {
  const [users, visitors] = [new Tally(), new Tally()]
  for (const tally of holdings) {
    for (const [principal, count] of tally.entries()) {
      const issuer = issuerOf(principal)
      if (issuer !== undefined) visitors.add(issuer, count)
      else if (principal !== '') users.add(principal, count)
    }
  }
  let largest = { user: '', isOfVisitors: false, held: used - users.total - visitors.total }
  for (const tally of [users, visitors]) {
    for (const [user, held] of tally.entries())
      if (held > largest.held) largest = { user, isOfVisitors: tally === visitors, held }
  }
  return largest
}

/** For a table that is also limited in size: how many average entries `size` amounts to. */
export const entriesFor = (size: number, sizeMax: number, capacity: number): number =>
  Math.ceil((size * capacity) / sizeMax)

/** The usage of a table, all of whose entries are in `held`. */
export function usageOf(table: SharedTable, capacity: number, held: Tally): Usage {
  return { table, capacity, used: held.total, holdings: [held] }
}
