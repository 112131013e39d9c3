import fs from 'node:fs'
import path from 'node:path'
import {
  isLastPage,
  type KeyRange,
  PAGE_BYTES,
  type StateWrite
} from '../../../../base/platform/state-store.ts'
import { compareBytes, concatBytes } from '../../../../base/protocol/bytes.ts'
import { ignoringFileErrors, isFileError } from '../../disk/file-errors.ts'
import { rangeAfter, rangeUpTo } from '../../layout/store-keys.ts'
import { Database, type ReadPage } from './database.ts'
import { Gaps } from './gaps.ts'
import type { Entry } from './pages.ts'

const DIRECTORY_PREFIX = 'view-'
const WRITE_BUFFER_BYTES = 4 * 1024 * 1024
/** The first byte of a saved value tells whether the key existed. */
const ABSENT = Uint8Array.of(0)
const PRESENT = Uint8Array.of(1)
/** The most keys whose values are looked up in one turn of the event loop, at about 8 µs each. */
const KEYS_PER_TURN = 256
/** A page that passes over many new keys reads more and more rows per step, up to this many. */
const STEP_ROWS_MAX = 8_192

/**
 * The values that keys had when a view was opened, for the keys that have changed since. They are
 * kept in a temporary LevelDB, because there may be as many as the view has keys. It is never
 * synced, since no view outlives its process, and deleting it returns its space at once.
 */
export class OldValues {
  readonly gaps = new Gaps()
  readonly #store: Database
  readonly #directory: string
  readonly #opening: Promise<Database>

  constructor(store: Database, storeDirectory: string) {
    this.#store = store
    this.#directory = path.join(storeDirectory, DIRECTORY_PREFIX + crypto.randomUUID().slice(0, 8))
    const options = { writeBufferBytes: WRITE_BUFFER_BYTES, sync: false, storeDirectory }
    this.#opening = Database.open(this.#directory, options)
  }

  /**
   * Saves the store's values of the keys of `writes`, unless they are saved or in a gap. Calls
   * `reserve` with the size of each write, which may throw.
   */
  async save(writes: readonly StateWrite[], reserve: (bytes: number) => void): Promise<void> {
    const saved = await this.#opening
    const keys = writes.map(({ key }) => key).filter((key) => !this.gaps.contains(key))
    for (let next = 0; next < keys.length;) {
      const batch: StateWrite[] = []
      const end = Math.min(next + KEYS_PER_TURN, keys.length)
      let bytes = 0
      while (next < end && bytes < PAGE_BYTES) {
        const key = keys[next++] as Uint8Array
        const earlier = saved.get(key)
        const value = earlier ?? encode(this.#store.get(key))
        if (earlier === undefined) batch.push({ key, value })
        bytes += key.length + value.length
      }
      reserve(bytes)
      // An empty batch would not yield to the event loop.
      await (batch.length > 0 ? saved.write(batch) : new Promise(setImmediate))
    }
  }

  /** Reads a page of the store, with the saved values in place of the current ones. */
  async page(range: KeyRange, limit: number): Promise<Entry[]> {
    const saved = await this.#opening
    const entries: Entry[] = []
    let bytes = 0
    let rest: KeyRange | undefined = { ...range, skip: undefined }
    // Batches may be written between the steps.
    for (let rows = limit; rest !== undefined; rows = Math.min(4 * rows, STEP_ROWS_MAX)) {
      const from: KeyRange = rest
      const step = await this.#store.read(async (readPage) => {
        const section = this.gaps.firstSection(from)
        const readCurrent: ReadPage = section.gap ? async () => [] : readPage
        const { entries, last } = await readStep(readCurrent, saved, section.range, rows)
        return { entries, rest: last === undefined ? section.rest : rangeAfter(from, last) }
      })
      for (const entry of step.entries) {
        entries.push(entry)
        bytes += entry[0].length + entry[1].length
        if (entries.length === limit || bytes >= PAGE_BYTES) return entries
      }
      rest = step.rest
    }
    return entries
  }

  /** Deletes the saved values. A directory that cannot be removed is left for the next start. */
  async discard(): Promise<void> {
    // `save` reports a failure to open.
    const [opened] = await Promise.allSettled([this.#opening])
    if (opened.status === 'fulfilled') await opened.value.close()
    await fs.promises.rm(this.#directory, { recursive: true, force: true }).catch((error) => {
      if (!isFileError(error)) throw error
    })
  }
}

/** Removes the old values that earlier processes left. The store must be open, and so locked. */
export function removeOldValues(storeDirectory: string): void {
  ignoringFileErrors(() => {
    for (const name of fs.readdirSync(storeDirectory).filter(isOldValuesDirectory)) {
      ignoringFileErrors(() => fs.rmSync(path.join(storeDirectory, name), { recursive: true }))
    }
  })
}

export const isOldValuesDirectory = (name: string): boolean => name.startsWith(DIRECTORY_PREFIX)

const encode = (value: Uint8Array | undefined): Uint8Array =>
  value === undefined ? ABSENT : concatBytes([PRESENT, value])

interface Step {
  readonly entries: readonly Entry[]
  /** The last key that the step covers. Undefined if it covers the whole range. */
  readonly last: Uint8Array | undefined
}

/** Merges a page of the store with a page of the saved values, as far as both reach. */
async function readStep(
  readPage: ReadPage,
  saved: Database,
  range: KeyRange,
  limit: number
): Promise<Step> {
  const lastOf = (page: readonly Entry[]): Uint8Array | undefined =>
    isLastPage(page, limit) ? undefined : page.at(-1)?.[0]
  const sign = range.reverse ? -1 : 1
  const order = (a: Uint8Array, b: Uint8Array): number => sign * compareBytes(a, b)
  const current = await readPage(range, limit)
  const old = await saved.read((readSaved) => readSaved(rangeUpTo(range, lastOf(current)), limit))
  const entries: Entry[] = []
  let at = 0
  for (const [key, value] of old) {
    for (let entry = current[at]; entry && order(entry[0], key) <= 0; entry = current[++at]) {
      if (order(entry[0], key) < 0) entries.push(entry)
    }
    if (value[0] === PRESENT[0]) entries.push([key, value.subarray(1)])
  }
  const last = lastOf(old)
  if (last !== undefined) return { entries, last }
  return { entries: entries.concat(current.slice(at)), last: lastOf(current) }
}
