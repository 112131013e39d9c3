import type { DiskFault } from '../../../base/platform/disk.ts'
import type { KeyRange, StateStore, StateWrite } from '../../../base/platform/state-store.ts'
import { isLastPage, readLatestPage } from '../../../base/platform/state-store.ts'
import { sumOf } from '../../../base/platform/sum.ts'
import { compareBytes } from '../../../base/protocol/bytes.ts'
import { decodeReference, type FileNumber } from '../layout/reference.ts'
import { PREFIX_BYTES, prefixRange } from '../layout/store-keys.ts'
import { keyOfText, keyText } from '../structures/key-text.ts'
import { liveRecordWrite, type SectionBytes } from './live-records.ts'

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

/** A file whose values are being counted, in the order of their keys. */
interface Measurement {
  readonly file: FileNumber
  readonly bySection: Map<string, number>
  /** The last key that was counted. */
  last: Uint8Array | undefined
}

/**
 * The bytes of the values that rows refer to, by file and by key range. They decide when a file is
 * collected, but never whether it may be deleted, so an error here costs only space or time.
 */
export class LiveBytes {
  total = 0
  readonly #files = new Map<FileNumber, FileBytes>()
  readonly #sections = new Map<string, Section>()
  /** By how many bytes each file has changed since its record was last taken. */
  readonly #unsaved = new Map<FileNumber, number>()
  #measurement: Measurement | undefined

  get hasUnsaved(): boolean {
    return this.#unsaved.size > 0
  }

  /** Takes the figures of a file from its record. */
  restore(file: FileNumber, sections: readonly SectionBytes[]): void {
    this.reset(file)
    for (const [prefix, bytes] of sections) this.add(file, prefix, bytes)
    this.#unsaved.delete(file)
  }

  /** The records of the files that have changed most, until they take `bytesMax`. */
  takeRecords(bytesMax: number): StateWrite[] {
    const writes: StateWrite[] = []
    let bytes = 0
    for (const [file] of [...this.#unsaved].sort(([, a], [, b]) => b - a)) {
      if (bytes >= bytesMax) break
      const sections = Array.from(
        this.#files.get(file)?.bySection ?? [],
        ([name, live]): SectionBytes => [keyOfText(name), live]
      )
      const write = liveRecordWrite(file, sections)
      bytes += write.value?.length ?? 0
      writes.push(write)
      this.#unsaved.delete(file)
    }
    return writes
  }

  /** Writes may go on until `endMeasuring`. Only one file is measured at a time. */
  beginMeasuring(file: FileNumber): void {
    this.#measurement = { file, bySection: new Map(), last: undefined }
  }

  /** Call for the keys of the file in ascending order. */
  count(key: Uint8Array, bytes: number): void {
    const measurement = this.#measurement as Measurement
    addTo(measurement.bySection, sectionOf(key), bytes)
    measurement.last = key
  }

  endMeasuring(): void {
    const { file, bySection } = this.#measurement as Measurement
    this.#measurement = undefined
    this.reset(file)
    for (const [name, bytes] of bySection) this.add(file, keyOfText(name), bytes)
  }

  /** Undefined if the file has not been measured. */
  ofFile(file: FileNumber): number | undefined {
    return this.#files.get(file)?.total
  }

  /** Counts the file as measured and without live values. */
  reset(file: FileNumber): void {
    this.forget(file)
    this.#files.set(file, { total: 0, bySection: new Map() })
    this.#unsaved.set(file, Number.MAX_SAFE_INTEGER)
  }

  forget(file: FileNumber): void {
    for (const [name, bytes] of this.#files.get(file)?.bySection ?? []) {
      this.#addToSection(name, this.#sections.get(name) as Section, -bytes)
    }
    this.#files.delete(file)
  }

  /** `bytes` is negative for a value that was replaced. Ignores a file that is not measured. */
  add(file: FileNumber, key: Uint8Array, bytes: number): void {
    const name = sectionOf(key)
    const counting = this.#measurement
    if (counting?.file === file && counting.last && compareBytes(key, counting.last) <= 0)
      addTo(counting.bySection, name, bytes)
    const known = this.#files.get(file)
    if (known === undefined) return
    const change = addTo(known.bySection, name, bytes)
    known.total += change
    this.#unsaved.set(file, (this.#unsaved.get(file) ?? 0) + Math.abs(change))
    const section = this.#sections.get(name) ?? {
      ...prefixRange(keyOfText(name).slice()),
      bytes: 0
    }
    this.#addToSection(name, section, change)
  }

  #addToSection(name: string, section: Section, bytes: number): void {
    section.bytes += bytes
    this.total += bytes
    if (section.bytes === 0) this.#sections.delete(name)
    else this.#sections.set(name, section)
  }

  /** The bytes of the sections that lie wholly in `range`. */
  within(range: KeyRange): number {
    return sumOf(this.#sections.values(), (section) => (covers(range, section) ? section.bytes : 0))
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

let lastSection = ''

/** The keys of a batch are mostly in the same section, whose name is then built and hashed once. */
function sectionOf(key: Uint8Array): string {
  let same = 0
  while (same <= PREFIX_BYTES && key[same] === lastSection.charCodeAt(same)) same++
  if (same <= PREFIX_BYTES) lastSection = keyText(key.subarray(0, PREFIX_BYTES + 1))
  return lastSection
}

/** Returns the actual change, because no sum falls below zero. */
function addTo(sums: Map<string, number>, name: string, bytes: number): number {
  const before = sums.get(name) ?? 0
  const after = Math.max(0, before + bytes)
  if (after === 0) sums.delete(name)
  else sums.set(name, after)
  return after - before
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
