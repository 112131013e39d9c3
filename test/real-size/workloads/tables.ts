import { z } from 'zod'
import type { Build } from '../build.ts'
import { ABSENT, Anomaly, type States } from '../model.ts'
import { CALL_MS_MAX, type Workload, type WorkloadContext, type Writer } from './workload.ts'

const BODY_BYTES = [16, 4_000] as const
const ROWS_PER_ROUND = 8
const SHARE = 0.03
const GROUPS = 7
/** An entry in each index, and the claim of the unique value. */
const INDEX_KEYS_PER_ROW = 3
const CALL = { timeout: CALL_MS_MAX }

const SCHEMA = z.object({
  id: z.number(),
  group: z.number(),
  code: z.string(),
  body: z.custom<Uint8Array>((value) => value instanceof Uint8Array)
})

type Row = z.infer<typeof SCHEMA>
type Database = Awaited<ReturnType<typeof openDatabase>>

function openDatabase({ kv }: WorkloadContext, { tables }: Build) {
  const indexes = { byGroup: ['group'], byCode: { on: ['code'], unique: true } } as const
  const rows = tables.defineTable({ schema: SCHEMA, key: ['id'], indexes })
  return tables.openTables(kv, { rows }, CALL)
}

const nameOf = (id: number): string => `row ${id}`
/** Every write changes the row's entries in both indexes. */
const columnsOf = (id: number, version: number) => ({
  id,
  group: version % GROUPS,
  code: `${id}-${version}`
})

/** A table with an index and a unique index, written row by row or in transactions. */
export class TableWorkload implements Workload {
  readonly name = 'tables'
  readonly writers = 1
  readonly isBulk = false
  readonly #context: WorkloadContext
  readonly #db: Database

  private constructor(context: WorkloadContext, db: Database) {
    this.#context = context
    this.#db = db
  }

  static async open(context: WorkloadContext, build: Build): Promise<TableWorkload> {
    return new TableWorkload(context, await openDatabase(context, build))
  }

  async round(writer: Writer): Promise<void> {
    const { model, liveBytes } = this.#context
    const ids = writer.drawItems(ROWS_PER_ROUND, (2 * SHARE * liveBytes) / BODY_BYTES[1])
    await Promise.all(ids.map((id) => this.#check(id)))
    const version = writer.nextVersion()
    const changes = ids.map((id) => {
      if (writer.random.below(3) === 0) return { id, state: ABSENT, row: undefined }
      const body = writer.value(nameOf(id), version, BODY_BYTES)
      return { id, state: String(version), row: { ...columnsOf(id, version), body } }
    })
    const states = (some: typeof changes) => new Map(some.map((one) => [nameOf(one.id), one.state]))
    if (writer.random.below(2) === 0) {
      await model.write(states(changes), () =>
        this.#db.transaction(async ({ rows }) => {
          await Promise.all(
            changes.map(({ id, row }) => (row ? rows.upsert(row) : rows.delete({ id })))
          )
        }, CALL)
      )
      return
    }
    const { rows } = this.#db
    const send = ({ id, row }: (typeof changes)[number]): Promise<unknown> =>
      row ? rows.upsert(row, CALL) : rows.delete({ id }, CALL)
    await Promise.all(changes.map((one) => model.write(states([one]), () => send(one))))
  }

  /** Also checks that each index has exactly one entry for each row. */
  async readAll(): Promise<States> {
    const seen = new Map<string, string>()
    for await (const row of this.#db.rows.scan({})) seen.set(nameOf(row.id), this.#stateOf(row))
    for (const orderBy of ['group', 'code'] as const) {
      const found = new Set<string>()
      for await (const { id } of this.#db.rows.scan({ orderBy })) found.add(nameOf(id))
      const missing = [...seen.keys()].find((name) => !found.has(name))
      if (missing !== undefined) throw new Anomaly(`the index on ${orderBy} lacks ${missing}`)
    }
    const entries = await this.#countIndexKeys()
    if (entries !== INDEX_KEYS_PER_ROW * seen.size) {
      throw new Anomaly(`the indexes have ${entries} keys for ${seen.size} rows`)
    }
    return seen
  }

  async #countIndexKeys(): Promise<number> {
    let count = 0
    for await (const { key } of this.#context.kv.scan({ prefix: 'tables/i/', keysOnly: true })) {
      const isCheckpoint = /^tables\/i\/rows\/\d+\/b/.test(key)
      if (!isCheckpoint) count++
    }
    return count
  }

  /** Reads a row by its unique value if it should exist, and otherwise by its key. */
  async #check(id: number): Promise<void> {
    const { model } = this.#context
    const state = model.current(nameOf(id))
    const key = state === ABSENT ? { id } : { code: columnsOf(id, Number(state)).code }
    const row = await this.#db.rows.get(key, CALL)
    model.checkItem('table.get', nameOf(id), row === undefined ? ABSENT : this.#stateOf(row))
  }

  #stateOf({ id, group, code, body }: Row): string {
    const state = this.#context.content.stateOf(nameOf(id), body)
    const expected = columnsOf(id, Number(state))
    if (group === expected.group && code === expected.code) return state
    throw new Anomaly(`${nameOf(id)} has group ${group} and code ${code} at version ${state}`)
  }
}
