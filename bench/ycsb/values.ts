import { randomBytes } from 'node:crypto'
import type { Random } from '../../src/base/platform/random.ts'

export const VALUE_KINDS = ['random', 'json'] as const
export type ValueKind = (typeof VALUE_KINDS)[number]

export const JSON_BYTES_MIN = 32

/**
 * Values are prepared beforehand. There are enough that a compressed block rarely has one twice.
 */
const POOL_BYTES = 8 * 2 ** 20
const DOCUMENTS_MAX = 16_384
const STATUSES = ['ordered', 'paid', 'shipped', 'delivered', 'returned']
const CITIES = ['Amsterdam', 'Buenos Aires', 'Cairo', 'Delhi', 'Lagos', 'Osaka', 'Toronto']

/** Returns a function that yields values of exactly `bytes`, which the caller must not change. */
export function valueSource(kind: ValueKind, bytes: number, random: Random): () => Buffer {
  if (kind === 'random') {
    const text = Buffer.from(randomBytes(POOL_BYTES).toString('base64'))
    return () => {
      const offset = random.below(text.length - bytes)
      return text.subarray(offset, offset + bytes)
    }
  }
  const length = Math.min(DOCUMENTS_MAX, Math.ceil(POOL_BYTES / bytes))
  const documents = Array.from({ length }, () => Buffer.from(jsonDocument(bytes, random)))
  return () => documents[random.below(length)] as Buffer
}

/** As many orders as fit, and a note of digits that fills the rest. */
export function jsonDocument(bytes: number, random: Random): string {
  const orders: string[] = []
  let room = bytes - '{"orders":[],"note":""}'.length
  for (let order = orderOf(random); order.length < room; order = orderOf(random)) {
    room -= order.length + Math.min(orders.length, 1)
    orders.push(order)
  }
  const note = Array.from({ length: room }, () => random.below(10)).join('')
  return `{"orders":[${orders.join(',')}],"note":"${note}"}`
}

function orderOf(random: Random): string {
  return JSON.stringify({
    id: random.below(2 ** 32).toString(16),
    status: STATUSES[random.below(STATUSES.length)],
    city: CITIES[random.below(CITIES.length)],
    cents: random.below(100_000)
  })
}
