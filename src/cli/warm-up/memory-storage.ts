import type { Disk, DiskSpace } from '../../base/platform/disk.ts'
import type { StateStore } from '../../base/platform/state-store.ts'

type Row = readonly [key: Uint8Array, value: Uint8Array]

const SPACE: DiskSpace = { freeBytes: 2 ** 40, totalBytes: 2 ** 40 }
const EMPTY = Buffer.alloc(0)

/** Converts a key to a Latin-1 string, which sorts in the same order as the bytes. */
const nameOf = (key: Uint8Array): string => Buffer.from(key).toString('latin1')

const succeedLater = (done: (fault: undefined) => void): void => void setImmediate(done, undefined)

class MemoryFile {
  #buffer = EMPTY
  size = 0

  append(bytes: Uint8Array): this {
    const size = this.size + bytes.length
    if (size > this.#buffer.length) this.#buffer = Buffer.concat([this.#buffer], 2 * size)
    this.#buffer.set(bytes, this.size)
    this.size = size
    return this
  }

  read(offset: number, length: number): Uint8Array {
    return new Uint8Array(this.#buffer.subarray(offset, Math.min(this.size, offset + length)))
  }
}

export function memoryDisk(): Disk {
  const files = new Map<string, MemoryFile>()
  const fileOf = (name: string): MemoryFile =>
    files.getOrInsertComputed(name, () => new MemoryFile())
  return {
    list: () => [...files.keys()].sort(),
    size: (name) => files.get(name)?.size ?? -1,
    read: (name, offset, length) => fileOf(name).read(offset, length),
    prefetch: (_name, _offset, _length, done) => succeedLater(done),
    open: (name) => {
      const file = fileOf(name)
      return { append: (bytes) => void file.append(bytes), sync: succeedLater, close: () => {} }
    },
    truncate: (name, size) => {
      fileOf(name).size = size
    },
    settle: () => {},
    remove: (name) => void files.delete(name),
    replace: (name, bytes, done) => {
      files.set(name, new MemoryFile().append(bytes))
      if (done !== undefined) succeedLater(done)
    },
    space: () => SPACE,
    syncDirectory: succeedLater
  }
}

/** Suits only a few thousand rows, because each view copies them all. */
export function memoryStore(): StateStore {
  const rows = new Map<string, Row>()
  let isClosed = false
  const later = (done: (fault: undefined) => void): void =>
    succeedLater(() => isClosed || done(undefined))
  return {
    get: (key) => rows.get(nameOf(key))?.[1].slice(),
    isCold: () => false,
    prefetch: (_key, done) => later(done),
    view: () => {
      const snapshot = [...rows]
      return {
        page: ({ gte, lt, reverse = false }, limit, done) => {
          const [first, end] = [nameOf(gte), nameOf(lt)]
          const found = snapshot.filter(([name]) => name >= first && name < end)
          found.sort(([a], [b]) => (a < b === reverse ? 1 : -1))
          const page = found.slice(0, limit).map(([, row]) => row)
          later((fault) => done(fault, page))
        },
        release: () => {}
      }
    },
    write: (batch, done) => {
      for (const { key, value } of batch) {
        if (value === undefined) rows.delete(nameOf(key))
        else rows.set(nameOf(key), [new Uint8Array(key), new Uint8Array(value)])
      }
      later(done)
    },
    estimateBytes: (_range, done) => later(() => done(undefined, 0)),
    compact: (_first, _last, done) => later(done),
    space: () => SPACE,
    close: (done) => {
      isClosed = true
      succeedLater(done)
    }
  }
}
