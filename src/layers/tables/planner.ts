import { concatBytes } from '../../base/protocol/bytes.ts'
import { errorOf, failure, invalid, type KeyMeshError } from '../../base/protocol/errors.ts'
import { type Descriptor, type Index, indexNamed } from './catalogue.ts'
import { ALL_VALUES, type CheckedQuery, type Condition, endOf, type Span } from './query.ts'
import { describeNames } from './row.ts'

/** The part of an index that has one of the values of an `in` condition. */
export interface Part {
  readonly span: Span
  /** The whole primary key or unique value, if the value completes one. */
  readonly point: Uint8Array | undefined
  /** The encoded values of the index's leading columns. */
  readonly values: readonly Uint8Array[]
}

/** One way to read the rows of a query. */
export interface Plan {
  /** Undefined for the primary key. */
  readonly index: Index | undefined
  /** The columns by which the index is sorted. They end with the primary key. */
  readonly columns: readonly string[]
  /** The encoded values of the leading columns for which the query has an equality. */
  readonly equal: readonly Uint8Array[]
  /** The part of the index that has to be read. */
  readonly span: Span
  /** The whole primary key or unique value, if the query names one. */
  readonly point: Uint8Array | undefined
  /** If the index serves an `in` condition, only these parts of the span are read, in order. */
  readonly parts: readonly Part[] | undefined
  /** Whether the index has the order that the query needs. */
  readonly isOrdered: boolean
  /** Higher if more conditions narrow the span, and 0 if none does. */
  readonly score: number
}

const POINT_SCORE = Number.MAX_SAFE_INTEGER

/** Returns the plans that the query allows, the best first. */
export function rankPlans(descriptor: Descriptor, query: CheckedQuery): readonly Plan[] {
  const { after, allowScan } = query
  const plans = [undefined, ...descriptor.indexes.filter(({ state }) => state === 'ready')]
    // All pages must come from the same index, even if a better one has been built meanwhile.
    .filter((index) => after === undefined || after.indexId === (index?.id ?? 0))
    .map((index) => planWith(index, descriptor, query))
    .sort((a, b) => b.score - a.score || Number(b.isOrdered) - Number(a.isOrdered))
  const scans = allowScan ? plans.filter((plan) => !fits(plan, query)) : []
  return [...plans.filter((plan) => fits(plan, query)), ...scans]
}

/** The whole span of a plan as one part. */
export const wholeOf = ({ span }: Plan): Part => ({ span, point: undefined, values: [] })

/** Looks up the encoded value that all matching rows of a part have in a column. */
export function fixedValues({ conditions }: CheckedQuery, { columns }: Plan, { values }: Part) {
  return (column: string): Uint8Array | undefined => {
    const condition = conditions.get(column)
    return condition?.isEquality ? condition.start : values[columns.indexOf(column)]
  }
}

/** Explains why `rankPlans` found nothing. */
export function noPlanError(
  table: string,
  descriptor: Descriptor,
  query: CheckedQuery
): KeyMeshError {
  if (query.after !== undefined) {
    return invalid('the cursor is from another query or a dropped index; start without "after"')
  }
  const building = descriptor.indexes.find(
    (index) => index.state === 'building' && fits(planWith(index, descriptor, query), query)
  )
  if (building !== undefined) {
    const problem = `the index ${building.name} of the table ${table} is still being built`
    return errorOf(
      failure('unavailable', `${problem}; retry later, or call migrate() to finish the index`)
    )
  }
  const [range] = query.conditions.keys()
  const [order] = query.orderBy
  const hasEquality = [...query.conditions.values()].some(({ isEquality }) => isEquality)
  if (!hasEquality && range !== undefined && order !== undefined && !query.conditions.has(order)) {
    return invalid(
      `no index can both filter by a range of ${range} and sort by ${order}; order by ` +
        `${range} and use an index on ${describeNames([range])}, or pass allowScan: true`
    )
  }
  return invalid(
    `no index of the table ${table} fits this query; add ${suggestIndex(descriptor, query)} ` +
      `to the table's indexes, or pass allowScan: true to read the whole table`
  )
}

const fits = ({ isOrdered, score }: Plan, { conditions }: CheckedQuery): boolean =>
  isOrdered && (score > 0 || conditions.size === 0)

export function planWith(index: Index | undefined, { key }: Descriptor, query: CheckedQuery): Plan {
  const { conditions, orderBy } = query
  const columns = [...(index?.on ?? []), ...key]
  const equal: Uint8Array[] = []
  let range: Condition | undefined
  for (const column of columns) {
    const condition = conditions.get(column)
    if (!condition?.isEquality) {
      range = condition
      break
    }
    equal.push(condition.start)
  }
  const { start, end } = range ?? ALL_VALUES
  const { length } = index?.on ?? key
  const point = pointOf(index, equal, length)
  const parts = range?.values?.map((value): Part => {
    const values = [...equal, value]
    const prefix = concatBytes(values)
    const span = { start: prefix, end: endOf(prefix) }
    return { span, point: pointOf(index, values, length), values }
  })
  const fixed = new Set(columns.slice(0, equal.length))
  const varying = [...new Set(columns)].filter((column) => !conditions.get(column)?.isEquality)
  return {
    index,
    columns,
    equal,
    span: { start: concatBytes([...equal, start]), end: concatBytes([...equal, end]) },
    point,
    parts,
    isOrdered: point !== undefined || orderBy.every((column, i) => column === varying[i]),
    score: point === undefined ? 2 * fixed.size + Number(range !== undefined) : POINT_SCORE
  }
}

function pointOf(
  index: Index | undefined,
  equal: readonly Uint8Array[],
  length: number
): Uint8Array | undefined {
  if (index?.unique === false || equal.length < length) return undefined
  const values = equal.slice(0, length)
  // A value that includes null is not unique, so it identifies no single row. Null is the only
  // value with a one-byte encoding.
  return values.some((value) => value.length === 1) ? undefined : concatBytes(values)
}

/**
 * Suggests an index: the columns with an equality, then the `orderBy` columns or one range column.
 */
function suggestIndex(descriptor: Descriptor, { conditions, orderBy }: CheckedQuery): string {
  const names = [...conditions.keys()]
  const equal = names.filter((column) => conditions.get(column)?.isEquality)
  const ranges = names.filter((column) => !equal.includes(column))
  const columns = [...equal, ...(orderBy.length > 0 ? orderBy : ranges.slice(0, 1))]
  const words = columns.flatMap((column) => column.match(/[\p{L}\p{N}]+/gu) ?? [])
  let name = `by${words.map((word) => word.charAt(0).toUpperCase() + word.slice(1)).join('')}`
  while (indexNamed(descriptor, name) !== undefined) name += '2'
  return `${name}: ${describeNames(columns)}`
}
