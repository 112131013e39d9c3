import type { KeyMesh } from 'keymesh'

// A reading is copied from the gateway's outbox to the centre, and there added to its minute.
// Its device and time identify it, so every step can be repeated after a crash or a lost reply.

export interface Reading {
  readonly device: string
  /** Unix time in ms. */
  readonly time: number
  readonly value: number
}

export interface Minute {
  readonly count: number
  readonly sum: number
}

const OUTBOX = 'outbox/'
export const READINGS = 'readings/'
/** The readings that are not yet part of a minute. */
export const PENDING = 'pending/'
export const MINUTES = 'minutes/'
/** The options of `copy`. The centre keeps the readings that expire at the gateway. */
export const UPLOAD = { prefix: OUTBOX, toPrefix: PENDING, keep: true } as const

const MINUTE_MS = 60_000
/** The gateway can be offline for this long without losing a reading. */
const OUTBOX_TTL_MS = 7 * 24 * 60 * MINUTE_MS
const PAGE_READINGS = 400

/** The braces keep the keys of a device in one partition, where transactions are cheapest. */
export const nameOf = ({ device, time }: Reading): string => `{${device}}${time}`

export function minuteOf(reading: Reading): string {
  return nameOf({ ...reading, time: reading.time - (reading.time % MINUTE_MS) })
}

/** The gateway may acknowledge the reading when this resolves. */
export async function accept(edge: KeyMesh, reading: Reading): Promise<void> {
  await edge.put(OUTBOX + nameOf(reading), reading, { ttl: OUTBOX_TTL_MS })
}

/**
 * Stores one page of pending readings, and adds them to their minutes unless they are repeats.
 * Returns the size of the page. Any number of processes may do this.
 */
export async function rollUp(centre: KeyMesh): Promise<number> {
  const page: Reading[] = []
  for await (const { value } of centre.scan<Reading>({ prefix: PENDING, limit: PAGE_READINGS }))
    page.push(value)
  const byDevice = [...Map.groupBy(page, ({ device }) => device).values()]
  await Promise.all(byDevice.map((readings) => store(centre, readings)))
  return page.length
}

function store(centre: KeyMesh, readings: readonly Reading[]): Promise<void> {
  return centre.transaction(async (tx) => {
    const stored = await tx.getMany(readings.map((reading) => READINGS + nameOf(reading)))
    const uncounted = readings.filter((_, i) => stored[i] === undefined)
    for (const [minute, added] of Map.groupBy(uncounted, minuteOf)) {
      tx.put(MINUTES + minute, total(added, await tx.get<Minute>(MINUTES + minute)))
    }
    for (const reading of uncounted) tx.put(READINGS + nameOf(reading), reading)
    for (const reading of readings) tx.delete(PENDING + nameOf(reading))
  })
}

export function total(readings: readonly Reading[], start: Minute = { count: 0, sum: 0 }): Minute {
  return {
    count: start.count + readings.length,
    sum: readings.reduce((sum, { value }) => sum + value, start.sum)
  }
}
