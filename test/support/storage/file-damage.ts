import fs from 'node:fs'
import { join } from 'node:path'
import type { GroupId } from '../../../src/base/protocol/ids.ts'
import { groupOfStateKey } from '../../../src/core/storage/layout/store-keys.ts'
import { readManifest, TableIndex } from '../../../src/core/storage/leveldb/formats/file-formats.ts'
import { currentManifest, fileName } from '../../../src/core/storage/leveldb/formats/file-names.ts'

export interface FilePart {
  readonly file: string
  readonly offset: number
  readonly length: number
}

/** Changes bytes in place, so that a running node sees them. */
export function changeBytes({ file, offset, length }: FilePart, change: (byte: number) => number) {
  const descriptor = fs.openSync(file, 'r+')
  const bytes = new Uint8Array(length)
  fs.readSync(descriptor, bytes, 0, length, offset)
  fs.writeSync(descriptor, bytes.map(change), 0, length, offset)
  fs.closeSync(descriptor)
}

/** Flips two bits, because a node would correct one. */
export function flipByte({ file, offset, length }: FilePart, at = length >> 1): void {
  changeBytes({ file, offset: offset + at, length: 1 }, (byte) => byte ^ 3)
}

/** Finds `bytes` in a table or a value file of the directory `state`. */
export function locate(state: string, bytes: Uint8Array): FilePart | undefined {
  return fs
    .readdirSync(state)
    .filter((name) => /^(\d+\.ldb|value-.*)$/.test(name))
    .map((name) => join(state, name))
    .map((file) => ({ file, offset: fs.readFileSync(file).indexOf(bytes), length: bytes.length }))
    .find(({ offset }) => offset >= 0)
}

export const tablesIn = (state: string) =>
  readManifest(fs.readFileSync(join(state, currentManifest(state)))).tables

/** The blocks of LevelDB's tables that hold only rows of `group`. */
export const blocksOf = (state: string, group: GroupId): Generator<FilePart> =>
  blocksWith(state, (key) => groupOfStateKey(key) === group)

/** The blocks of LevelDB's tables whose two bounds match. */
export function* blocksWith(
  state: string,
  matches: (key: Uint8Array) => boolean
): Generator<FilePart> {
  for (const table of tablesIn(state).values()) {
    const file = join(state, fileName(table.number, 'ldb'))
    const contents = fs.readFileSync(file)
    const read = (start: number, end: number): Uint8Array => contents.subarray(start, end)
    const index = new TableIndex(table.bytes, read)
    for (let i = 1; i < index.blockCount; i++) {
      if ([i - 1, i].some((at) => !matches(index.separator(at)))) continue
      const { byteOffset, length } = index.uncheckedBlock(read, i)
      yield { file, offset: byteOffset - contents.byteOffset, length }
    }
  }
}
