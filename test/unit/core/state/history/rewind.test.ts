import { expect, test } from 'vitest'
import { seededRandom } from '../../../../../src/base/platform/random.ts'
import type { BackupKind, BackupStep } from '../../../../../src/base/protocol/backup/operation.ts'
import { BACKUP_REPLY, type Cut } from '../../../../../src/base/protocol/backup/query.ts'
import { utf8, utf8Text } from '../../../../../src/base/protocol/bytes.ts'
import { prefixOfSection } from '../../../../../src/base/protocol/redis/databases.ts'
import { pageDifference } from '../../../../../src/base/protocol/redis/pages.ts'
import { encodeRowsOfKeys } from '../../../../../src/core/replication/backup/row-replies.ts'
import { BACKUP_LIMITS } from '../../../../../src/core/state/backup/backups.ts'
import { REWIND_BLOCKS_MAX } from '../../../../../src/core/state/backup/rewind.ts'
import type { OpenBackup } from '../../../../../src/core/state/backup/rows.ts'
import { CHUNK, splitIntoChunks } from '../../../../../src/core/state/redis/chunks.ts'
import { pageSpan } from '../../../../../src/core/state/redis/pages.ts'
import { blockKey, dataKey } from '../../../../../src/core/state/rows/row-keys.ts'
import { C, drop, prepare, put, workOf } from '../../../../support/state/partition-fixture.ts'
import { HistoryFixture } from './fixture.ts'

const DONE = { type: 'done' }
const ABSENT = { type: 'absent' }

function step(name: BackupStep['step'], id: number, kind: BackupKind): BackupStep {
  const ref = { id: `${id}`.padStart(32, '0'), prefix: utf8('') }
  return { type: 'backup', step: name, pauseMs: 0, ...ref, ...kind }
}

/** The methods concern the backup that began last. */
class RewindFixture {
  readonly log = new HistoryFixture()

  get state() {
    return this.log.partition.machine
  }

  get now(): number {
    return this.state.stamps.applied
  }

  get backup(): OpenBackup {
    return this.state.backups.all.at(-1) as OpenBackup
  }

  get cut(): Cut {
    return BACKUP_REPLY.decode(this.state.backups.cutOf(this.backup) as Uint8Array) as Cut
  }

  begin(stamp: number): unknown {
    return this.log.run(step('begin', this.log.seq, { stamp }))
  }

  rewindOnce(): void {
    this.log.run({ type: 'rewind-backup', position: this.backup.position })
  }

  open(stamp: number, beforeStep = () => {}): this {
    expect(this.begin(stamp)).toEqual(DONE)
    while (this.backup.rewoundTo > 0) {
      beforeStep()
      this.rewindOnce()
      this.log.partition.restart()
    }
    this.log.verify()
    return this
  }

  texts(...keys: string[]): unknown {
    const body = encodeRowsOfKeys(this.state.backups, this.backup, keys.map(utf8))
    const reply = BACKUP_REPLY.decode(body as Uint8Array)
    return (
      reply.type === 'rows' &&
      reply.rows.map(({ stored }) => stored && utf8Text(stored.content.value))
    )
  }
}

test('keys and pages return to the moment, although they change between the steps', () => {
  const fixture = new RewindFixture()
  const { log } = fixture
  const random = seededRandom('rewind')
  const rowKeys = [pageSpan(C, 1).gte, ...['list', '0', '1', '2'].map((key) => dataKey(utf8(key)))]
  const change = (): void => {
    const key = `${random.below(3)}`
    log.run(random.below(3) === 0 ? drop(key) : put(key, `${log.seq}`))
    const old = fixture.state.pages.read(C, 1)
    const text = (old && utf8Text(old)) ?? 'a page that is long enough to store as a difference'
    const at = random.below(text.length)
    const next = utf8(text.slice(0, at) + log.seq + text.slice(at + 1))
    const pages = [old ? pageDifference(1, old, next) : { page: 1, bytes: next }]
    const paged = { expiresAt: undefined, pageSet: C, pages }
    log.run({ type: 'put', key: utf8('list'), value: utf8('head'), paged })
  }
  const moments = Array.from({ length: 4 }, () => {
    const rows = rowKeys.map((rowKey) => log.partition.table.get(rowKey))
    const moment = { stamp: fixture.now, keys: fixture.state.keyCount, rows }
    for (let i = 0; i < 5; i++) change()
    log.fill(REWIND_BLOCKS_MAX / 2)
    change()
    return moment
  })
  for (const { stamp, keys, rows } of moments) {
    const { state, backup, cut } = fixture.open(stamp, change)
    expect(rowKeys.map((rowKey) => state.backups.rowAtCut(backup, rowKey).stored)).toEqual(rows)
    expect(cut.keys).toBe(keys)
  }
})

test('a late RESOLVE is part of the moment, and the newer write before it is not', () => {
  const fixture = new RewindFixture()
  const { log } = fixture
  log.run(prepare(workOf([put('committed', 'yes')])))
  const [seq, stamp] = [log.seq, fixture.now]
  log.run(put('later', 'yes'))
  expect(fixture.begin(stamp)).toEqual(ABSENT)
  log.partition.run(seq, { type: 'resolve', committed: true, stamp })
  expect(fixture.open(stamp).texts('committed', 'later')).toEqual(['yes', undefined])
})

test('every write that the moment lacks has a revision above the settled ones', () => {
  const fixture = new RewindFixture()
  fixture.log.run(put('a', 'old'))
  const stamp = fixture.now
  const { revision } = Object(fixture.log.run(put('a', 'new')))
  fixture.log.run(prepare(workOf([put('b', 'pending')])))
  const { cut, state, backup } = fixture.open(stamp)
  expect(cut.settledUpTo).toBe(revision - 1)
  expect(state.backups.rowAtCut(backup, dataKey(utf8('b'))).intent).toBeUndefined()
})

test('a flushed key is absent from its flush on, whenever it is swept', () => {
  const fixture = new RewindFixture()
  const { log } = fixture
  const cursor = prefixOfSection(0)
  const key = `${utf8Text(cursor)}key`
  log.run(put(key, 'value'))
  const before = fixture.now
  log.run({ type: 'flush-sections', sections: [0] })
  const [after, floor] = [fixture.now, fixture.state.counter]
  const read = () => [before, after].flatMap((stamp) => fixture.open(stamp).texts(key))
  expect(read()).toEqual(['value', undefined])
  log.run({ type: 'sweep-sections', pass: 0, floor, cursor, keys: [utf8(key)], next: undefined })
  expect(fixture.state.keyCount).toBe(0)
  expect(read()).toEqual(['value', undefined])
})

test('a step reverses a bounded part, and none once the history is trimmed', () => {
  const fixture = new RewindFixture()
  const { log, now: stamp } = fixture
  log.fill(5, 300_000)
  fixture.begin(stamp)
  fixture.rewindOnce()
  expect(fixture.backup.rewoundTo).toBe(3)
  log.trim(log.history.firstBlock + 1)
  fixture.rewindOnce()
  expect(fixture.backup.rewoundTo).toBe(3)
  expect(fixture.begin(stamp)).toEqual(ABSENT)
})

test('a moment has all chunks of a write, or none', () => {
  const fixture = new RewindFixture()
  const { log, now: before } = fixture
  const chunks = splitIntoChunks([put('a', '1'), put('b', '2')], () => 0, 1).map(CHUNK.encode)
  const { applied, counter, time } = fixture.state
  const basis = { index: applied.index, counter, time }
  log.run({ type: 'store-chunks', ...basis, chunks, onlyDeletes: false, answers: [] })
  log.run({ type: 'apply-chunk' })
  const between = fixture.now
  log.run({ type: 'apply-chunk' })
  expect(fixture.open(before).texts('a', 'b')).toEqual([undefined, undefined])
  expect(fixture.open(between).texts('a', 'b')).toEqual(['1', '2'])
})

test('BEGIN reads no block', () => {
  const fixture = new RewindFixture()
  const { log, now: stamp } = fixture
  log.fill(4)
  log.partition.restart()
  for (let block = 0; block < 4; block++) log.partition.table.set(blockKey(block), undefined)
  expect(fixture.begin(stamp)).toEqual(DONE)
})

test('a step counts the pages that it rebuilds from small differences', () => {
  const fixture = new RewindFixture()
  const { log, now: stamp } = fixture
  const versionOf = (n: number) => new Uint8Array(16_000).with(0, n)
  for (let n = 0; n < 200; n++) {
    const bytes = versionOf(n)
    const pages = [n === 0 ? { page: 1, bytes } : pageDifference(1, versionOf(n - 1), bytes)]
    const paged = { expiresAt: undefined, pageSet: C, pages }
    log.run({ type: 'put', key: utf8('list'), value: utf8('head'), paged })
  }
  fixture.begin(stamp)
  expect(fixture.state.backups.nextRewind(fixture.backup, log.history).blocks).toBeLessThan(3)
})

test.each([
  ['open', 'renew', BACKUP_LIMITS.snapshotsMax],
  ['unpurged', 'release', 256]
] as const)('%s snapshots are limited, and leave room for backups', (_, next, limit) => {
  const log = new HistoryFixture()
  const kind = { isSnapshot: true }
  for (let id = 0; id < limit; id++) {
    expect(log.run(step('begin', id, kind))).toEqual(DONE)
    log.run(step(next, id, kind))
  }
  expect(log.run(step('begin', limit, kind))).toMatchObject({ type: 'refused' })
  expect(log.run(step('begin', limit, {}))).toEqual(DONE)
})
