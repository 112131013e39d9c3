import { builtinTypeOf } from '../../base/protocol/bytes.ts'
import { invalid } from '../../base/protocol/errors.ts'
import type { LiveState, Subscribable } from '../../client/api/live-api.ts'
import { checkFlag, checkNames, checkTimeout } from '../../client/calls/arguments.ts'
import { INTERNALS, type ReaderInternals } from '../../client/calls/internals.ts'
import { share } from '../../client/watches/shared-subscription.ts'
import type { LiveOptions, Query, Table, TableTypes } from './api.ts'
import { copyQuery } from './argument-copy.ts'
import { checkQuery } from './query.ts'

/**
 * The rows that match a query, and whether they are current. All subscribers of equal queries on an
 * open table share one `table.live`.
 * @example
 * liveQuery(db.orders, { where: { owner } }).subscribe(({ status, data }) => draw(status, data))
 */
export function liveQuery<T extends TableTypes>(
  table: Table<T>,
  query: Query<T['row']> = {},
  options: Omit<LiveOptions, 'signal'> = {}
): Subscribable<LiveState<readonly T['row'][]>> {
  const client = (table as { [INTERNALS]?: ReaderInternals<unknown> } | undefined)?.[INTERNALS]
  if (client === undefined || typeof table.live !== 'function')
    throw invalid('the first argument of liveQuery() must be a table from "await openTables()"')
  checkQuery(query)
  checkNames(options, ['timeout', 'consistent'])
  checkFlag(options.consistent, 'consistent')
  checkTimeout(options.timeout)
  const [ownQuery, ownOptions] = [copyQuery(query), { ...options }]
  return share({
    client,
    decoder: table,
    id: idOf([query, options]),
    async follow(signal, show) {
      const results = table.live(ownQuery, { ...ownOptions, signal })
      for await (const rows of results) show(results, () => rows)
    }
  })
}

/** Unlike JSON, it tells all types of cells apart, and ignores the order of properties. */
function idOf(value: unknown): string {
  if (typeof value === 'string') return JSON.stringify(value)
  if (typeof value !== 'object' || value === null) return `${typeof value} ${value}`
  if (builtinTypeOf(value) === 'Date') return `Date ${Number(value)}`
  const parts = Object.entries(value).map(([name, part]) => `${idOf(name)}:${idOf(part)}`)
  return `${builtinTypeOf(value)}{${parts.sort()}}`
}
