import type { Check, KeyMesh, Op } from 'keymesh'

// A reading moves from the gateway's outbox to the centre, and there into the total of its minute.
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

/** The part of the centre that a gateway uses. A KeyMesh client and `POST /v1/txn` both fit. */
export interface Uplink {
  txn(request: { if: Check<unknown>[]; ops: Op<unknown>[] }): Promise<UplinkResult>
}

export interface UplinkResult {
  /** The indexes of the conditions that failed; absent after a commit. */
  readonly failed?: readonly number[]
  readonly committed: boolean
}

export const OUTBOX = 'outbox/'
export const READINGS = 'readings/'
/** The readings that are not yet part of a minute. */
export const PENDING = 'pending/'
export const MINUTES = 'minutes/'

const MINUTE_MS = 60_000
const PAGE_READINGS = 400

/** The braces keep the keys of a device in one partition, where transactions are cheapest. */
export const nameOf = ({ device, time }: Reading): string => `{${device}}${time}`

export function minuteOf(reading: Reading): string {
  return nameOf({ ...reading, time: reading.time - (reading.time % MINUTE_MS) })
}

/** The gateway may acknowledge the reading when this resolves. */
export async function accept(edge: KeyMesh, reading: Reading): Promise<void> {
  await edge.put(OUTBOX + nameOf(reading), reading)
}

/** Moves one page of the outbox to the centre, and returns the number of its readings. */
export function forward(edge: KeyMesh, centre: Uplink): Promise<number> {
  return eachDevice(edge, OUTBOX, async (readings) => {
    for (let unsent = readings; unsent.length > 0; ) {
      const { committed, failed } = await centre.txn({
        if: unsent.map((reading) => ({ key: READINGS + nameOf(reading), exists: false })),
        ops: unsent.flatMap((value) => [
          { put: READINGS + nameOf(value), value },
          { put: PENDING + nameOf(value), value }
        ])
      })
      const stored = new Set(failed)
      unsent = committed ? [] : unsent.filter((_, i) => !stored.has(i))
    }
    await edge.batch(readings.map((reading) => ({ delete: OUTBOX + nameOf(reading) })))
  })
}

/** Adds one page of pending readings to their minutes. Any number of processes may do this. */
export function rollUp(centre: KeyMesh): Promise<number> {
  return eachDevice(centre, PENDING, (readings) =>
    centre.transaction(async (tx) => {
      const pending = await tx.getMany<Reading>(readings.map((one) => PENDING + nameOf(one)))
      const uncounted = pending.filter((reading) => reading !== undefined)
      for (const [minute, added] of Map.groupBy(uncounted, minuteOf)) {
        tx.put(MINUTES + minute, total(added, await tx.get<Minute>(MINUTES + minute)))
      }
      for (const reading of uncounted) tx.delete(PENDING + nameOf(reading))
    })
  )
}

export function total(readings: readonly Reading[], start: Minute = { count: 0, sum: 0 }): Minute {
  return {
    count: start.count + readings.length,
    sum: readings.reduce((sum, { value }) => sum + value, start.sum)
  }
}

async function eachDevice(
  kv: KeyMesh,
  prefix: string,
  handle: (readings: Reading[]) => Promise<void>
): Promise<number> {
  const page: Reading[] = []
  for await (const { value } of kv.scan<Reading>({ prefix, limit: PAGE_READINGS })) page.push(value)
  await Promise.all([...Map.groupBy(page, ({ device }) => device).values()].map(handle))
  return page.length
}
