import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import type { BackupRecord } from '../../../../src/base/protocol/backup/records.ts'
import { concatBytes, utf8 } from '../../../../src/base/protocol/bytes.ts'
import { writeBackupFile } from '../../../../src/layers/backup-files/file-format.ts'
import { mergeByKey } from '../../../../src/layers/moments/merge.ts'
import { capture, collect, inBatches, readerOf } from '../../../support/backup/fixture.ts'

const pageSet = 'd'.repeat(32)
const HEADER = {
  id: 'a'.repeat(32),
  cluster: 'b'.repeat(32),
  time: 1_800_000_000_000,
  counter: 70,
  prefix: utf8('k'),
  base: { id: 'c'.repeat(32), path: '../früher.backup' },
  settledUpTo: [69, 12]
}
const PAGE = { type: 'page', key: utf8('k4'), pageSet, page: 300, value: utf8('page') } as const
const RECORDS: readonly BackupRecord[] = [
  { type: 'put', key: utf8('k1'), value: utf8('7'), attributes: { isCounter: true } },
  { type: 'put', key: utf8('k2'), value: utf8(''), expiresAt: 1_800_000_000_001 },
  { type: 'delete', key: utf8('k3') },
  PAGE,
  { type: 'put', key: utf8('k4'), value: utf8('root'), attributes: { pageSet } }
]
/** A file of format version 1 with HEADER and RECORDS. Every later release must read it. */
const VERSION_1 =
  'S2V5TWVzaCBiYWNrdXAKAQEAAAAq8DKohFeBYclbtQoV7EYDDQs+Htpo4saYzXgGDQjq6emnFR3ek5FapJeUmJxd' +
  'WuDKAwACAAAABz3/UYsoAw4rKy1OLSoGAAMAAAA37tw4Az8ZyGljZMo2ZGJkNGdkyjZibFzw8dBGEwYmpmxjZqZs' +
  'k7toYA0TS0FieiojU7YJEwsjmuRdlqL8/BIABAAAAAUtT/SnPBBiJmNmZAQA'

function fileOf(records: readonly BackupRecord[]): Promise<Uint8Array> {
  const contents = { header: HEADER, users: utf8('users'), records: inBatches(records) }
  return capture((write) => writeBackupFile(contents, write))
}

const read = async (file: Uint8Array) => await collect((await readerOf(file)).records())

test('new files and files of version 1 are read as they were written', async () => {
  for (const file of [await fileOf(RECORDS), Buffer.from(VERSION_1, 'base64')]) {
    const reader = await readerOf(file)
    expect(await collect(reader.records())).toEqual(RECORDS)
    expect([reader.header, reader.users]).toEqual([HEADER, utf8('users')])
  }
})

test('truncation and damage at any byte are reported with their place', async () => {
  const file = await fileOf(RECORDS)
  const starts = blockStarts(file)
  for (let at = 1; at < file.length; at++) {
    await expect(read(file.subarray(0, at))).rejects.toThrow(`truncated: it ends at byte ${at},`)
    const place = starts.findLast((start) => start <= at) ?? at
    const damaged = file.with(at, (file[at] as number) ^ (1 << (at % 8)))
    await expect(read(damaged)).rejects.toThrow(`at byte ${place}`)
  }
  await expect(read(concatBytes([file, utf8('\n')]))).rejects.toThrow('extra data after')
})

test('a missing block is detected although all others are intact', async () => {
  const file = await fileOf(RECORDS)
  const [, second, third] = blockStarts(file)
  const shortened = concatBytes([file.subarray(0, second), file.subarray(third)])
  await expect(read(shortened)).rejects.toThrow('damaged in block 2')
})

test.each([
  ['out of order', RECORDS.toReversed()],
  ['records are missing', [PAGE]],
  ['does not begin with the prefix', [{ type: 'delete', key: utf8('x') }]]
] as const)('valid checksums do not hide invalid records: %s', async (message, records) => {
  await expect(read(await fileOf(records))).rejects.toThrow(message)
})

test('a merge takes all items of a key from one side, wherever the batches end', async () => {
  const keys = fc.array(fc.nat(9)).map((numbers) => numbers.sort())
  const size = fc.integer({ min: 1, max: 4 })
  const items = (numbers: number[], side: string) =>
    numbers.map((number) => ({ key: Uint8Array.of(number), number, side }))
  await fc.assert(
    fc.property(keys, keys, size, size, async (a, b, sizeA, sizeB) => {
      const merged = mergeByKey(inBatches(items(a, 'a'), sizeA), inBatches(items(b, 'b'), sizeB))
      const expected = [...items(a, 'a'), ...items(b, 'b').filter((one) => !a.includes(one.number))]
      expect(await collect(merged)).toEqual(expected.sort((x, y) => x.number - y.number))
    })
  )
})

/** Follows the layout in docs/contributing/storage-format.md. */
function blockStarts(file: Uint8Array): number[] {
  const starts: number[] = []
  for (let at = 16; at < file.length; at += 13 + Buffer.from(file).readUInt32BE(at + 1)) {
    starts.push(at)
  }
  return starts
}
