import { expect, test } from 'vitest'
import { Malformed, utf8 } from '../../../../../src/base/protocol/bytes.ts'
import { groupOfPartition } from '../../../../../src/base/protocol/ids.ts'
import {
  decodeMergedScan,
  encodeMergedScan,
  type MergedPage
} from '../../../../../src/base/protocol/reads/merged-scan.ts'
import { keyAfter } from '../../../../../src/base/protocol/reads/scan.ts'
import { FolderScan } from '../../../../../src/core/replication/multi-key-reads/folder-scan.ts'

const limits = { entriesMax: 10, bytesMax: 1_000 }
const scan = { start: utf8(''), end: undefined, reverse: false, keysOnly: false, ...limits }
const folders = { offset: 0, delimiter: utf8('/') }

test('the reply ends before a round in which a group is no longer served', () => {
  const key = utf8('a/1')
  const entries = [{ key, value: utf8(''), revision: 1 }]
  const group = { applied: 1, waitMs: 0, observedExpiry: undefined }
  const rounds: MergedPage[] = [
    { served: [group, group], next: keyAfter(key), entries },
    { served: [undefined, group], next: undefined, entries: [] }
  ]
  const replies: MergedPage[] = []
  const read = (_: unknown, done: (page: MergedPage) => void) => done(rounds.shift() as MergedPage)
  new FolderScan({ read, reply: (page) => replies.push(page) }, scan, folders).start()
  expect(replies).toEqual([{ served: [group, group], entries, next: utf8('a0') }])
})

test('a request may have folders, whose delimiter must not be empty', () => {
  const plain = { groups: [{ group: groupOfPartition(0), applied: 0 }], scan, share: 1 }
  const requests = [plain, { ...plain, folders }]
  const bodies = requests.map(encodeMergedScan)
  expect(bodies.map(decodeMergedScan)).toEqual(requests)
  const empty = encodeMergedScan({ ...plain, folders: { ...folders, delimiter: utf8('') } })
  expect(() => decodeMergedScan(empty)).toThrow(Malformed)
})
