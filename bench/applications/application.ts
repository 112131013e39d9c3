import type { Random } from '../../src/base/platform/random.ts'
import type { NumberFlag } from '../rig/flags.ts'
import type { Database, Row, Transaction } from './database.ts'

/** Amounts by which the books have grown, such as the number of orders. */
export type Totals = Readonly<Record<string, number>>

/** A transaction with its inputs. It resolves with what it adds to the books. */
export type Procedure = (tx: Transaction) => Promise<Totals>

export interface Audit {
  /** Each names an invariant that does not hold, and where. */
  readonly faults: readonly string[]
  /** The growth since the initial rows. */
  readonly totals: Totals
}

/** Writes the id that related keys share, such as that of a warehouse. */
export type Layout = (id: number) => string

export const LAYOUTS = {
  plain: (id) => `${id}`,
  tagged: (id) => `{${id}}`
} as const satisfies Record<string, Layout>
export type LayoutName = keyof typeof LAYOUTS

/** An application of a given size. */
export interface Workload<Kind extends string = string> {
  initialRows(): Iterator<Row, undefined>
  /** Each draws the inputs of one transaction, which all its attempts share. */
  readonly draw: Readonly<Record<Kind, () => Procedure>>
  audit(database: Database): Promise<Audit>
}

export interface Application<Size extends string = string, Kind extends string = string> {
  readonly sizes: Readonly<Record<Size, NumberFlag>>
  /** The percentage of each kind of transaction. */
  readonly mix: Readonly<Record<Kind, number>>
  workload(sizes: Readonly<Record<Size, number>>, layout: Layout, random: Random): Workload<Kind>
}

/** Rolls a transaction back by the application's own rules, which is no failure. */
export class Rollback extends Error {
  override readonly name = 'Rollback'
}

export const idsBelow = (count: number): number[] => Array.from({ length: count }, (_, id) => id)

export const filler = (length: number): string => 'x'.repeat(length)

export function sumOf<Item>(items: readonly Item[], amountOf: (item: Item) => number): number {
  return items.reduce((sum, item) => sum + amountOf(item), 0)
}

/** Calls `draw` until it gives two different ids. */
export function drawPair(draw: () => number): [number, number] {
  const first = draw()
  for (;;) {
    const second = draw()
    if (second !== first) return [first, second]
  }
}
