import { expect, test } from 'vitest'
import type { BackupRecord } from '../../../../src/base/protocol/backup/records.ts'
import { utf8 } from '../../../../src/base/protocol/bytes.ts'
import type { ClusterMap } from '../../../../src/base/protocol/cluster/map.ts'
import { spanOfPrefix } from '../../../../src/base/protocol/reads/scan.ts'
import { inClusterTimeOf } from '../../../../src/layers/backup/shifted-source.ts'
import {
  type BackupHeader,
  writeBackupFile
} from '../../../../src/layers/backup-files/file-format.ts'
import { IndexedBackup } from '../../../../src/layers/loading/indexed-backup.ts'
import { capture, collect, readerOf, sourceOf } from '../../../support/backup/fixture.ts'
import { toArray } from '../../../support/files/workload.ts'

const HEADER: BackupHeader = {
  id: 'a'.repeat(32),
  cluster: 'b'.repeat(32),
  time: 9_000,
  clockOffsetMs: -2_000,
  counter: 7,
  prefix: utf8(''),
  base: undefined,
  settledUpTo: [6]
}
const RECORDS: readonly BackupRecord[] = [
  { type: 'put', key: utf8('a'), value: utf8('') },
  { type: 'put', key: utf8('b'), value: utf8(''), expiresAt: 50_000 }
]

const fileOf = (header: BackupHeader): Promise<Uint8Array> =>
  capture((write) => writeBackupFile({ header, users: undefined, records: [RECORDS] }, write))

test('a header keeps its clock offset, with or without a scope', async () => {
  for (const header of [HEADER, { ...HEADER, scope: { kind: 'table', name: 't' } } as const])
    expect((await readerOf(await fileOf(header))).header).toEqual(header)
})

test.each([
  ['another cluster', 'c', 0, 48_000],
  ['a corrected cluster', 'c', 30_000, 18_000],
  ['a cluster whose time began after the expiry', 'c', 90_000, 1],
  ['its own cluster after a further correction', 'b', 30_000, 50_000]
])('the expiry times of a backup are converted for %s', async (_, digit, offsetMs, expiresAt) => {
  const source = await IndexedBackup.open([sourceOf(await fileOf(HEADER))])
  const target = { clusterId: digit.repeat(32), clockCorrections: [{ at: 0, offsetMs }] }
  const map = target as Partial<ClusterMap> as ClusterMap
  const backup = inClusterTimeOf(map, { source, header: HEADER }, (head) => head)
  const expected = [RECORDS[0], { ...RECORDS[1], expiresAt }]
  expect(await collect(backup.scan(spanOfPrefix(utf8(''))))).toEqual(expected)
  expect(await toArray(backup.puts(utf8('')))).toEqual(expected)
  expect(await backup.get(utf8('b'))).toEqual(expected[1])
})
