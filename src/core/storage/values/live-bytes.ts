import type { DiskFault } from '../../../base/platform/disk.ts'
import type { KeyRange, StateStore } from '../../../base/platform/state-store.ts'
import { isLastPage, readLatestPage } from '../../../base/platform/state-store.ts'
import { compareBytes } from '../../../base/protocol/bytes.ts'
import { keyText } from '../cache/record-cache.ts'
import { PREFIX_BYTES, prefixRange } from '../store-keys.ts'
import { decodeReference, type FileNumber } from './reference.ts'

type OnBytes = (fault: DiskFault | undefined, bytes: number) => void

/** The rows of one type in one generation of a group. */
interface Section extends KeyRange {
  bytes: number
}

interface FileBytes {
  total: number
  readonly bySection: Map<string, number>
}

/** An estimate for part of a section adds up at most this many rows. */
const COUNTED_ROWS_MAX = 1_024

/**
 * The bytes of the values that rows refer to, by file and by key range. They are kept only in
 * memory, and measured again after each start. They decide when a file is collected, but never
 * whether it may be deleted, so an error here costs only space or time.
 */
export class LiveBytes {
  total = 0
  readonly #files = new Map<FileNumber, FileBytes>()
  readonly #sections = new Map<string, Section>()

  /** Undefined if the file has not been measured. */
  ofFile(file: FileNumber): number | undefined {
    return this.#files.get(file)?.total
  }

  /** Counts the file as measured and without live values. */
  reset(file: FileNumber): void {
    this.forget(file)
    this.#files.set(file, { total: 0, bySection: new Map() })
  }

  forget(file: FileNumber): void {
    for (const [name, bytes] of this.#files.get(file)?.bySection ?? []) {
      this.#addToSection(name, this.#sections.get(name) as Section, -bytes)
    }
    this.#files.delete(file)
  }

  /** `bytes` is negative for a value that was replaced. Ignores a file that is not measured. */
  add(file: FileNumber, key: Uint8Array, bytes: number): void {
    const known = this.#files.get(file)
    if (known === undefined) return
    const prefix = key.subarray(0, PREFIX_BYTES + 1)
    const name = keyText(prefix)
    const before = known.bySection.get(name) ?? 0
    const after = Math.max(0, before + bytes)
    if (after === 0) known.bySection.delete(name)
    else known.bySection.set(name, after)
    known.total += after - before
    const section = this.#sections.get(name) ?? { ...prefixRange(prefix.slice()), bytes: 0 }
    this.#addToSection(name, section, after - before)
  }

  #addToSection(name: string, section: Section, bytes: number): void {
    section.bytes += bytes
    this.total += bytes
    if (section.bytes === 0) this.#sections.delete(name)
    else this.#sections.set(name, section)
  }

  /** The bytes of the sections that lie wholly in `range`. */
  within(range: KeyRange): number {
    let bytes = 0
    for (const section of this.#sections.values())
      if (covers(range, section)) bytes += section.bytes
    return bytes
  }

  /** Estimates the bytes of the values in `range`, whose references are in `rows`. */
  estimate(rows: StateStore, range: KeyRange, done: OnBytes): void {
    const partial = [...this.#sections.values()].filter(
      (section) => !covers(range, section) && overlaps(range, section)
    )
    const add = (sum: number): void => {
      const section = partial.pop()
      if (section === undefined) return done(undefined, sum)
      estimatePart(rows, section, range, (fault, bytes) =>
        fault === undefined ? add(sum + bytes) : done(fault, 0)
      )
    }
    add(this.within(range))
  }
}

/** Adds up a short part of a section. A long one gets the share that its rows have on disk. */
function estimatePart(rows: StateStore, section: Section, range: KeyRange, done: OnBytes): void {
  const part = {
    gte: compareBytes(range.gte, section.gte) > 0 ? range.gte : section.gte,
    lt: compareBytes(range.lt, section.lt) < 0 ? range.lt : section.lt
  }
  readLatestPage(rows, part, COUNTED_ROWS_MAX, (fault, entries) => {
    let counted = 0
    for (const [key, row] of entries) counted += decodeReference(key, row)?.length ?? 0
    if (fault !== undefined || isLastPage(entries, COUNTED_ROWS_MAX)) return done(fault, counted)
    rows.estimateBytes(part, (partFault, partBytes) => {
      rows.estimateBytes(section, (sectionFault, sectionBytes) => {
        const share = sectionBytes === 0 ? 1 : Math.min(1, partBytes / sectionBytes)
        done(partFault ?? sectionFault, Math.max(counted, Math.round(share * section.bytes)))
      })
    })
  })
}

const covers = (outer: KeyRange, inner: KeyRange): boolean =>
  compareBytes(outer.gte, inner.gte) <= 0 && compareBytes(inner.lt, outer.lt) <= 0

const overlaps = (a: KeyRange, b: KeyRange): boolean =>
  compareBytes(a.gte, b.lt) < 0 && compareBytes(b.gte, a.lt) < 0
