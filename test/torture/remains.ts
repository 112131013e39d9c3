import { setTimeout as wait } from 'node:timers/promises'
import { parseMetrics, total } from '../unit/http/metrics-parser.ts'
import type { Arena } from './arena.ts'

/** A healthy cluster must clean up all transaction state within this time. */
const REMAINS_MS_MAX = 30_000
const POLL_MS = 200

const GAUGES = [
  'keymesh_transaction_intents',
  'keymesh_transaction_read_locks',
  'keymesh_transaction_records'
] as const

export interface Remains {
  /** Time until the cleanup finished or timed out. */
  readonly tookMs: number
  /** Descriptions of the remaining state; empty on success. */
  readonly left: readonly string[]
}

/** Waits until no replica holds transaction state. Requires a healthy cluster without writers. */
export async function remainsOf(arena: Arena): Promise<Remains> {
  const began = performance.now()
  for (;;) {
    const left = (await Promise.all(arena.all.map((node) => remainsOn(arena, node)))).flat()
    const tookMs = Math.round(performance.now() - began)
    if (left.length === 0 || tookMs > REMAINS_MS_MAX) return { tookMs, left }
    await wait(POLL_MS)
  }
}

async function remainsOn(arena: Arena, node: number): Promise<string[]> {
  const text = await arena.metrics(node)
  if (text === undefined) return [`node ${node} does not report its metrics`]
  const scrape = parseMetrics(text)
  return GAUGES.flatMap((gauge) => {
    const value = total(scrape, gauge)
    return value === 0
      ? []
      : [`node ${node}: ${gauge} is still ${value}, ${REMAINS_MS_MAX} ms after the last write`]
  })
}
