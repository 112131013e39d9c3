import { expect, test } from 'vitest'
import type { BackupQuery } from '../../../src/base/protocol/backup/query.ts'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { ClusterCut, type CutOutcome } from '../../../src/client/operations/moments/cut.ts'
import { awaitResult } from '../../support/simulation/cluster.ts'
import { put } from '../../support/state/partition-fixture.ts'
import { SecuredCluster } from './secured-cluster.ts'

test('a snapshot needs the permission to read its prefix, and shows no other keys', () => {
  const secured = new SecuredCluster('snapshots', { partitions: 1 }).enable()
  const [ada, bob] = [secured.connect('ada'), secured.connect('bob')]
  secured.call(ada, { kind: 'mutate', operation: put('ada/a', '') })
  secured.call(bob, { kind: 'mutate', operation: put('bob/b', '') })
  const open = (prefix: string, stamp?: number) => {
    const options = { partitions: 1, prefix: utf8(prefix), timeoutMs: 15_000, stamp }
    const cut = new ClusterCut(ada, { ...options, isSnapshot: true })
    return awaitResult<CutOutcome>(secured.cluster, (done) => cut.take(done))
  }
  for (const outcome of [open(''), open('bob/', 1)])
    expect(outcome).toMatchObject({ failure: { code: 'forbidden' } })

  const { id, prefix } = Object(open('ada/')).moment
  const ask = (query: BackupQuery) => ({ kind: 'backup', group: 1, query }) as const
  const get = (key: string) => ask({ type: 'keys', id, prefix, keys: [utf8(key)] })
  const page = { owner: undefined, knownUpTo: 0, entriesMax: 10, bytesMax: 1_000, keysOnly: false }
  const bounds = { start: utf8(''), end: utf8('z'), reverse: true }
  const scan = ask({ type: 'scan', id, prefix, ...page, ...bounds })
  expect(secured.call(ada, scan)).toMatchObject({ reply: { rows: [{ key: utf8('ada/a') }] } })
  expect(secured.codeOf(ada, get('bob/b'))).toBe('invalid_argument')
  for (const call of [scan, get('ada/a')]) expect(secured.codeOf(bob, call)).toBe('forbidden')
})
