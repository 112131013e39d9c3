import { indexOfFirst } from '../../../../../../src/base/platform/binary-search.ts'
import { DiskFault } from '../../../../../../src/base/platform/disk.ts'
import type { KeyRange, StateWrite } from '../../../../../../src/base/platform/state-store.ts'
import type { Entry } from '../../../../../../src/core/storage/leveldb/database/pages.ts'
import type { LevelReader } from '../../../../../../src/core/storage/leveldb/database/run-finder.ts'
import { keyOfText, keyText } from '../../../../../../src/core/storage/structures/key-text.ts'

interface Row {
  readonly text: string
  readonly value: Uint8Array | undefined
  isInTable: boolean
}

/**
 * Moves over rows and tombstones as classic-level's iterator does, and counts the steps, which
 * LevelDB does not reveal. It never compacts.
 */
export class CountingLevel implements LevelReader {
  steps = 0
  /** A page fails if its iterator passes over this key. */
  unreadableKey: string | undefined
  readonly #rows: Row[] = []

  write(batch: readonly StateWrite[]): void {
    for (const { key, value } of batch) {
      const [at, text] = [this.#seek(key), keyText(key)]
      this.#rows.splice(at, this.#rows[at]?.text === text ? 1 : 0, {
        text,
        value,
        isInTable: false
      })
    }
  }

  flushMemtable(): void {
    for (const row of this.#rows) row.isInTable = true
  }

  get(key: Uint8Array): Uint8Array | undefined {
    this.steps++
    const row = this.#rows[this.#seek(key)]
    return row?.text === keyText(key) ? row.value : undefined
  }

  page({ gte, lt, reverse, skip }: KeyRange, limit: number): Promise<Entry[]> {
    const [from, to] = [this.#seek(gte), this.#seek(lt)]
    let hasFailed = false
    const nextLive = (start: number, step: number): number => {
      for (let at = start; ; at += step) {
        this.steps++
        const row = this.#rows[at]
        if (row === undefined) return at
        if (row.text === this.unreadableKey) hasFailed = true
        else if (row.value !== undefined) return at
      }
    }
    const step = reverse ? -1 : 1
    const entries: Entry[] = []
    let at = reverse ? nextLive(nextLive(to, 1) - 1, -1) : nextLive(from, 1)
    for (; at >= from && at < to; at = nextLive(at + step, step)) {
      const { text, value } = this.#rows[at] as Row
      const entry: Entry = [keyOfText(text), value as Uint8Array]
      if (entries.push(entry) === limit) break
      const next = skip?.(...entry)
      if (next !== undefined) at = this.#seek(next) - 1
    }
    if (hasFailed) return Promise.reject(new DiskFault('a table is unreadable'))
    return Promise.resolve(entries)
  }

  estimateBytes({ gte, lt }: KeyRange): Promise<number> {
    this.steps++
    const rows = this.#rows.slice(this.#seek(gte), this.#seek(lt)).filter((row) => row.isInTable)
    return Promise.resolve(rows.reduce((sum, { text }) => sum + text.length, 0))
  }

  #seek(key: Uint8Array): number {
    const bound = keyText(key)
    return indexOfFirst(this.#rows, ({ text }) => text >= bound)
  }
}
