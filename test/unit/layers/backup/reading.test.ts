import { Readable } from 'node:stream'
import { expect, test } from 'vitest'
import type { BackupRecord } from '../../../../src/base/protocol/backup/records.ts'
import { utf8, utf8Text } from '../../../../src/base/protocol/bytes.ts'
import { writeBackupFile } from '../../../../src/layers/backup-files/file-format.ts'
import { sortedExtents } from '../../../../src/layers/backup-files/scope-entries.ts'
import { IndexedBackup } from '../../../../src/layers/loading/indexed-backup.ts'
import { findDuplicate } from '../../../../src/layers/loading/stores/duplicates.ts'
import { capture, readerOf, sourceOf } from '../../../support/backup/fixture.ts'
import { toArray } from '../../../support/files/workload.ts'

const IDS = { id: '0'.repeat(32), cluster: '0'.repeat(32), time: 0, counter: 0 }
const HEADER = { ...IDS, prefix: utf8(''), base: undefined, settledUpTo: [1] }
const NAMES = Array.from({ length: 50 }, (_, i) => `k${i + 10}`)

test('a duplicate is found in whichever pass its hash belongs to', async () => {
  const find = (names: string[]) =>
    findDuplicate(() => Readable.from(names.map((name, at) => ({ key: utf8(name), at }))), 51, 8)
  expect(await find(NAMES)).toBeUndefined()
  for (const [at, name] of NAMES.entries()) {
    expect(await find([...NAMES, name])).toMatchObject([{ at }, { at: 50 }])
  }
})

test.each([1, 7, 25, 50, 99])('extents are sorted %i at a time', async (countMax) => {
  const extents = NAMES.map((id) => [id, 1] as const)
  const read = () => Readable.from([...extents.toReversed(), ...extents])
  expect(await toArray(sortedExtents(read, countMax))).toEqual(extents)
})

test('keys and ranges are read from any block of a chain', async () => {
  const put = (name: string, fill: number): BackupRecord => {
    return { type: 'put', key: utf8(name), value: new Uint8Array(60_000).fill(fill) }
  }
  const fileOf = async (records: BackupRecord[]) => {
    const contents = { header: HEADER, users: undefined, records: [records] }
    return sourceOf(await capture((write) => writeBackupFile(contents, write)))
  }
  const changes = [put('k20', 2), { type: 'delete', key: utf8('k25') } as const, put('k40', 2)]
  const chain = [await fileOf(NAMES.map((name) => put(name, 1))), await fileOf(changes)]
  const backup = await IndexedBackup.open(chain)
  const expected: Record<string, number | undefined> = { k20: 2, k40: 2, k25: undefined }
  for (const name of NAMES) {
    expect((await backup.get(utf8(name)))?.value[0]).toBe(name in expected ? expected[name] : 1)
    expect(await backup.get(utf8(`${name}x`))).toBeUndefined()
  }
  const range = (await toArray(backup.puts(utf8('k2')))).map(({ key }) => utf8Text(key))
  expect(range).toEqual(NAMES.slice(10, 20).filter((name) => name !== 'k25'))
})

test('only a backup with a scope has format version 2', async () => {
  for (const scope of [undefined, { kind: 'folder', name: 'a/' } as const]) {
    const contents = { header: { ...HEADER, scope }, users: undefined, records: [] }
    const file = await capture((write) => writeBackupFile(contents, write))
    expect([file[15], (await readerOf(file)).header.scope]).toEqual([scope ? 2 : 1, scope])
  }
})
