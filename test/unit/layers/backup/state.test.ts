import { expect, test } from 'vitest'
import { BACKUP_LEASE_MS, type BackupStep } from '../../../../src/base/protocol/backup/operation.ts'
import { BACKUP_REPLY, type Cut } from '../../../../src/base/protocol/backup/query.ts'
import type { BackupRecord } from '../../../../src/base/protocol/backup/records.ts'
import { utf8, utf8Text } from '../../../../src/base/protocol/bytes.ts'
import type { Operation } from '../../../../src/base/protocol/commands/command.ts'
import { decodeCommand } from '../../../../src/base/protocol/commands/command.ts'
import { HASH_BYTES } from '../../../../src/base/protocol/keys/record.ts'
import { spanOfPrefix } from '../../../../src/base/protocol/reads/scan.ts'
import { pageDifference } from '../../../../src/base/protocol/redis/pages.ts'
import { HeldRequests } from '../../../../src/core/replication/partition/held-requests.ts'
import { leaderCommand } from '../../../../src/core/replication/replies.ts'
import { WritePause } from '../../../../src/core/replication/writes/write-pause.ts'
import { BACKUP_LIMITS } from '../../../../src/core/state/backup/backups.ts'
import type { OpenBackup } from '../../../../src/core/state/backup/rows.ts'
import { pageSpan } from '../../../../src/core/state/redis/pages.ts'
import {
  A,
  B,
  C,
  PartitionFixture,
  prepare,
  put,
  resolve,
  workOf
} from '../../../support/state/partition-fixture.ts'

const step = (name: BackupStep['step'], id = A): BackupStep => {
  return { type: 'backup', step: name, id, prefix: utf8(''), pauseMs: 60_000 }
}
const restore = (records: BackupRecord[], followsPage = false): Operation => {
  return { type: 'restore', records, followsPage }
}
const record = (key: string) => ({ type: 'put', key: utf8(key), value: utf8('restored') }) as const
const DONE = { type: 'done' }
const ABSENT = { type: 'absent' }

test('a write invalidates an unconfirmed cut, but the steps of another backup do not', () => {
  const partition = new PartitionFixture()
  partition.run(1, step('begin', A))
  partition.run(2, step('begin', B))
  partition.restart()
  expect(partition.result(3, step('confirm', A))).toEqual(DONE)
  partition.run(4, put('key', 'value'))
  expect(partition.result(5, step('confirm', B))).toEqual(ABSENT)
})

test('backups are limited in number, bound to their prefix, and end with their lease', () => {
  const partition = new PartitionFixture()
  for (let i = 1; i < BACKUP_LIMITS.backupsMax; i++)
    partition.run(i, step('begin', `${i}`.padStart(32, '0')))
  partition.run(20, step('begin', A))
  expect(partition.result(21, step('begin', B))).toMatchObject({ type: 'refused' })
  expect(partition.result(22, { ...step('renew'), prefix: utf8('x') })).toEqual(ABSENT)
  partition.time += BACKUP_LEASE_MS
  expect(partition.result(23, step('renew'))).toEqual(ABSENT)
  expect(partition.result(24, step('begin', B))).toEqual(DONE)
})

test('a cut keeps both versions of a page that a prepared transaction changes', () => {
  const partition = new PartitionFixture()
  const texts = ['old', 'new'].map((age) => `a page that is ${age} only in the middle`)
  const [old, next] = texts.map(utf8) as [Uint8Array, Uint8Array]
  const paged = (change: ReturnType<typeof pageDifference>) => {
    return { ...record('list'), paged: { expiresAt: undefined, pageSet: C, pages: [change] } }
  }
  partition.run(1, paged({ page: 1, bytes: old }))
  partition.run(2, prepare(workOf([paged(pageDifference(1, old, next))])))
  partition.run(3, step('begin'))
  partition.run(2, resolve(true))
  partition.run(4, paged({ page: 1, bytes: undefined }))
  const { backups } = partition.machine
  const { stored, intent } = backups.rowAtCut(backups.all[0] as OpenBackup, pageSpan(C, 1).gte)
  expect([stored, intent?.next].map((row) => row && utf8Text(row.subarray(HASH_BYTES)))).toEqual(
    texts
  )
})

test('a write that commits after a cut has a revision above the settled ones', () => {
  const partition = new PartitionFixture()
  partition.run(1, prepare(workOf([put('key', 'prepared')])))
  partition.run(2, step('begin'))
  partition.run(1, resolve(true))
  const { backups } = partition.machine
  const cut = BACKUP_REPLY.decode(backups.cutOf(backups.all[0] as OpenBackup) as Uint8Array) as Cut
  expect(partition.machine.read(utf8('key'))?.revision).toBeGreaterThan(cut.settledUpTo)
})

test('a restore stops at a key that a transaction holds', () => {
  const partition = new PartitionFixture()
  partition.run(1, prepare(workOf([put('b', 'prepared')])))
  expect(partition.result(2, restore(['a', 'b', 'c'].map(record)))).toMatchObject({ value: 1 })
  expect(partition.result(3, restore(['b', 'c'].map(record)))).toMatchObject({ type: 'blocked' })
  expect(['a', 'b', 'c'].map((key) => partition.text(key))).toEqual([
    'restored',
    undefined,
    undefined
  ])
})

test('a restore ends the locks and watches below its prefix, and no others', () => {
  const partition = new PartitionFixture()
  const lock = {
    type: 'acquire',
    isInternal: false,
    shared: false,
    wait: true,
    ttlMs: 1_000
  } as const
  for (const [i, key] of ['a/1', 'a/1', 'b/1'].entries()) {
    partition.run(i + 1, { ...lock, key: utf8(key), owner: `owner${i}` })
  }
  partition.run(4, { type: 'begin-restore', source: C, prefix: utf8('a/'), counter: 1_000 })
  partition.restart()
  const { locks, restores } = partition.machine
  const tokens = Object.fromEntries([...locks.entries()].map(([, one]) => [one.owner, one.token]))
  expect(tokens).toEqual({ owner1: 1_001, owner2: 5 })
  const ends = (after: number) =>
    ['', 'a', 'a/1', 'b/'].filter((key) => restores.hasBegunSince(after, spanOfPrefix(utf8(key))))
  expect([ends(999), ends(1_000)]).toEqual([['', 'a', 'a/1'], []])
})

test('the pages of an abandoned restore are swept, and their key is then refused', () => {
  const partition = new PartitionFixture()
  partition.run(1, restore([{ ...record('list'), type: 'page', pageSet: C, page: 1 }]))
  partition.restart()
  partition.time += BACKUP_LEASE_MS
  partition.run(0, { type: 'purge-backup', position: 0, rows: [], isLast: false })
  partition.run(0, { type: 'sweep-pages', pageSet: C, pages: [1], isLast: true })
  expect(partition.machine.pages.read(C, 1)).toBeUndefined()
  const head = { ...record('list'), attributes: { pageSet: C } }
  expect(partition.result(2, restore([head], true))).toEqual(ABSENT)
})

test('backups that never confirm leave most of the time to writes', () => {
  let [now, deferred, resumed] = [0, 0, 0]
  const held = new HeldRequests(1, () => now)
  const pause = new WritePause(() => now, held)
  const responder = { respond: () => {}, isExpired: () => false }
  const command = decodeCommand(leaderCommand(put('key', 'value')))
  const write = { bytes: utf8(''), command, responder, submit: () => resumed++ }
  for (; now < 100_000; now += 100) {
    pause.onProposed(step('begin', `${now}`))
    if (pause.stops(command.operation)) {
      held.hold({ type: 'backup' }, write)
      deferred++
    }
    expect(deferred - resumed).toBeLessThanOrEqual(30)
  }
  expect(deferred).toBeGreaterThan(30)
  expect(deferred).toBeLessThan(200)
})
