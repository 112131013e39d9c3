import { expect, test } from 'vitest'
import { utf8, utf8Text } from '../../../../../src/base/protocol/bytes.ts'
import type { MergedPage } from '../../../../../src/base/protocol/reads/merged-scan.ts'
import {
  MergedScan,
  type Scan
} from '../../../../../src/core/replication/multi-key-reads/merged-scan.ts'

const GROUPS = 64
const VALUE = new Uint8Array(1_000_000)

/** Each group has one large value, and the node has no key index. */
function readWithoutIndex(reverse: boolean): MergedPage | undefined {
  const state = { keyCount: 1 }
  const deps = {
    nodeReplicas: { get: (group: number) => ({ group, state, tryRead: () => ({}) }) },
    cache: { readFirstKeys: (_groups: unknown, _query: unknown, done: () => void) => done() },
    read: ({ replica, onPage }: Scan): void => {
      const key = utf8(String(10 + ((29 * replica.group) % GROUPS)))
      const page = { entries: [{ key, value: VALUE, revision: 1 }], next: undefined }
      onPage?.({ page, applied: 1, waitMs: 0 })
    }
  } as unknown as ConstructorParameters<typeof MergedScan>[0]
  const limits = { entriesMax: 100, bytesMax: 1_000 }
  const scan = { start: utf8(''), end: undefined, reverse, keysOnly: false, ...limits }
  const groups = Array.from({ length: GROUPS }, (_, i) => ({ group: i + 1, applied: 0 }))
  const request = { groups, scan, share: 5 }
  const responder = { respond: () => {}, isExpired: () => false }
  let result: MergedPage | undefined
  new MergedScan(deps, request, 'strong', responder).read(request, (page) => {
    result = page
  })
  return result
}

test.each([
  { reverse: false, keys: ['10', '11', '12', '13'], next: '14' },
  { reverse: true, keys: ['73', '72', '71', '70'], next: '69\0' }
])('the pages of groups keep only what fits into the reply, also if reverse is $reverse', (one) => {
  const page = readWithoutIndex(one.reverse)
  expect(page?.entries.map(({ key }) => utf8Text(key))).toEqual(one.keys)
  expect(page?.next).toEqual(utf8(one.next))
})
