import { expect } from 'vitest'
import { z } from 'zod'
import { openFiles } from '../../../src/layers/files/index.ts'
import { defineTable, openTables } from '../../../src/layers/tables/index.ts'
import type { Site } from './site.ts'

const schema = z.object({ id: z.number(), email: z.string() })
const users = defineTable({ schema, key: ['id'], indexes: { byEmail: { on: ['email'] } } })
const BATCH = 1_000
/** A batch of records comes with this many rows, and fields of a Redis hash. */
const ROWS = 10
const WRITERS = 4

const range = (length: number, first = 0): number[] => Array.from({ length }, (_, i) => first + i)
const keyOf = (i: number): string => `record/${String(i).padStart(9, '0')}`
const rowOf = (id: number) => ({ id, email: `user-${id}@example.com` })
const fieldsOf = (ids: readonly number[]) =>
  Object.fromEntries(ids.map((id) => [id, `${id}`.padEnd(200, '.')]))
const fileOf = (i: number): string => range(200_000, i).join('\n')

/** Plain records, table rows, Redis fields and files, whose contents follow from their numbers. */
export class Dataset {
  #batches = 0
  #files = 0

  /** Adds some of each kind. */
  async grow({ kv, withRedis }: Site, records = BATCH): Promise<void> {
    const db = await openTables(kv, { users })
    const end = this.#batches + Math.ceil(records / BATCH)
    const ids = range((end - this.#batches) * ROWS, this.#batches * ROWS)
    const write = async (): Promise<void> => {
      while (this.#batches < end) {
        const numbers = range(BATCH, BATCH * this.#batches++)
        await kv.batch(numbers.map((value) => ({ put: keyOf(value), value })))
      }
    }
    await Promise.all(range(WRITERS).map(write))
    while (ids.length > 0) {
      const some = ids.splice(0, 200)
      await db.users.insertMany(some.map(rowOf))
      await withRedis((redis) => redis.hset('profiles', fieldsOf(some)))
    }
    await (await openFiles(kv)).write(`report-${this.#files}`, fileOf(this.#files++))
  }

  async check({ kv, withRedis, start }: Site): Promise<void> {
    let count = 0
    for await (const { key, value } of kv.scan({ prefix: 'record/' })) {
      if (key !== keyOf(count) || value !== count) expect.fail(`record ${count}: ${key}=${value}`)
      count++
    }
    expect(count).toBe(this.#batches * BATCH)
    const ids = range(this.#batches * ROWS)
    const db = await openTables(kv, { users })
    expect(await db.users.count()).toBe(ids.length)
    for (const row of [0, ids.length - 1].map(rowOf))
      expect((await db.users.find({ where: { email: row.email } })).rows).toEqual([row])
    expect(await withRedis((redis) => redis.hgetall('profiles'))).toEqual(fieldsOf(ids))
    const files = await openFiles(kv)
    for (const i of range(this.#files)) {
      const text = await (await files.open(`report-${i}`))?.text()
      expect(text === fileOf(i), `the content of file ${i}`).toBe(true)
    }
    await Promise.all(
      ['table', 'files'].map((kind) => start(`${kind} check --timeout 60s`).exits())
    )
  }
}
