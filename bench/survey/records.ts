import { createWriteStream } from 'node:fs'
import { pipeline } from 'node:stream/promises'

// Records as applications store them, for which no code was tuned: long keys with deep prefixes
// and non-ASCII text, in scattered order, and JSON objects of 100 bytes to 4 kB.

export const REGIONS = ['europe', 'américa', '亚洲', 'oceania'] as const
const NAMES = ['Ada Lovelace', 'Émilie du Châtelet', 'Софья Ковалевская', '吴健雄', 'Zoë 🌱']
const ARTICLES = ['Crème brûlée', '27" monitor', 'Notebook, ruled', 'Größe M\nblau']
/** The numbers of an order's items, which repeat. Most orders are small. */
const ITEM_COUNTS = [0, 1, 0, 2, 1, 0, 3, 1, 0, 2, 8, 1, 0, 4, 1, 0, 2, 0, 48]
const EXPIRING_EVERY = 5
export const TTL_MS = 12 * 3_600_000

const pick = <T>(choices: readonly T[], i: number): T => choices[i % choices.length] as T
/** Differs for each `i` below 2^32. */
const scattered = (i: number): number => Math.imul(i + 1, 0x9e3779b1) >>> 0

/** The key of record `i`, without the prefix of its shop. */
export function keyOf(i: number): string {
  const customer = `${pick(NAMES, i >> 2)} ${scattered(i) % 997}`
  const id = scattered(i).toString(16).padStart(8, '0')
  return `${pick(REGIONS, i)}/customers/${customer}/orders/2026-0${1 + (i % 9)}/${id}/summary`
}

export function orderOf(i: number): object {
  const items = Array.from({ length: pick(ITEM_COUNTS, i) }, (_, item) => ({
    article: pick(ARTICLES, i + item),
    sku: scattered(i + item).toString(36),
    quantity: 1 + item,
    price: (scattered(i + item) % 100_000) / 100
  }))
  return { id: i, customer: pick(NAMES, i >> 2), isPaid: i % 3 > 0, coupon: null, items }
}

/** Writes the first `count` records of a shop as JSON lines, in the form of an export. */
export async function writeRecords(file: string, shop: string, count: number): Promise<void> {
  const expiry = { expiresAt: new Date(Date.now() + TTL_MS).toISOString() }
  function* lines(): Generator<string> {
    for (let i = 0; i < count; i++) {
      const record = { key: shop + keyOf(i), value: orderOf(i) }
      yield `${JSON.stringify(i % EXPIRING_EVERY === 0 ? { ...record, ...expiry } : record)}\n`
    }
  }
  await pipeline(lines, createWriteStream(file))
}
