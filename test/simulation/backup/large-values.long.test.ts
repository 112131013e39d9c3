import { expect, test } from 'vitest'
import { BACKUP_REPLY } from '../../../src/base/protocol/backup/query.ts'
import { failure } from '../../../src/base/protocol/errors.ts'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import type { CallContext } from '../../../src/client/operations/call-context.ts'
import { parseMomentCursor } from '../../../src/client/operations/moments/moment-cursor.ts'
import type { CallOperation, CallOutcome } from '../../../src/client/routing/calls/types.ts'
import { bytesClient } from '../../../src/layers/moments/bytes-client.ts'
import { withData } from '../../../src/layers/moments/moment-data.ts'
import { collect } from '../../support/backup/fixture.ts'
import { entriesOf } from '../../support/backup/stores-fixture.ts'
import { backUp, putsOf, startPair } from '../standby/fixture.ts'
import { momentOf, restoreToMoment } from './moment-fixture.ts'

// Goal: a return to an earlier moment neither overloads a node, nor fails if others do.

const [KEYS, VALUE_BYTES] = [40, 70_000]

async function withNewValues() {
  const pair = await startPair('large values')
  const { source, run, world } = pair
  const at = await run(momentOf(source.kv))
  for (let i = 0; i < KEYS; i++) await run(source.kv.put(`new/${i}`, 'x'.repeat(VALUE_BYTES)))
  await world.run(5_000)
  return { ...pair, at }
}

test('the comparison reads no value that is only deleted', async () => {
  const { east, source, run, at } = await withNewValues()
  const [{ disk } = expect.unreachable()] = east.cluster.nodes
  const read = disk.read.bind(disk)
  let [bytes, isComparing] = [0, false]
  disk.read = (name, offset, length) => {
    if (isComparing) bytes += length
    return read(name, offset, length)
  }
  // The rewind and the deletes use the history, which holds the values.
  const call: CallContext['call'] = (operation, options, done) => {
    const sent: CallOperation = operation
    if (sent.kind === 'backup' && sent.query.type === 'rows') isComparing = true
    if (sent.kind === 'mutate' && sent.operation.type === 'restore') isComparing = false
    return source.context.call(operation, options, done)
  }
  const kv = bytesClient({ ...source.context, call }, 5_000)
  expect((await run(restoreToMoment(kv, { at }))).changes).toHaveLength(KEYS)
  expect(bytes).toBeLessThan(VALUE_BYTES)
})

test('a leader reads the history only once to open a moment', async () => {
  const { east, source, run, at } = await withNewValues()
  const [{ disk } = expect.unreachable()] = east.cluster.nodes
  const read = disk.read.bind(disk)
  let bytes = 0
  disk.read = (name, offset, length) => {
    bytes += length
    return read(name, offset, length)
  }
  await run(backUp(source, { stamp: parseMomentCursor(String(at))?.stamp }))
  expect(Math.round(bytes / (KEYS * VALUE_BYTES))).toBe(1)
})

test.each(['puts', 'transactions'])('a restore reads each value of %s twice', async (kind) => {
  const { east, source, run, world } = await startPair(kind)
  const at = await run(momentOf(source.kv))
  const value = 'x'.repeat(VALUE_BYTES)
  // A partition remembers the starts of fewer blocks.
  const count = 200
  for (let i = 0; i < count; i++) {
    if (kind === 'puts') await run(source.kv.put(`new/${i}`, value))
    else await run(source.kv.batch([...putsOf([`new/${i}`], value), ...putsOf(['new/last'], '')]))
  }
  await world.run(5_000)
  const [{ disk } = expect.unreachable()] = east.cluster.nodes
  const read = disk.read.bind(disk)
  const bytes = { rewind: 0, search: 0, deletes: 0 }
  let phase: keyof typeof bytes = 'rewind'
  disk.read = (name, offset, length) => {
    bytes[phase] += length
    return read(name, offset, length)
  }
  const afterCheck = (): void => {
    phase = 'search'
  }
  const onChange = (): void => {
    phase = 'deletes'
  }
  await run(restoreToMoment(source.kv, { at, prefix: 'new/', afterCheck, onChange }))
  const values = Object.values(bytes).map((sum) => Math.floor(sum / VALUE_BYTES))
  expect(values).toEqual([count, 0, count])
})

test('a split transaction with large values is found, and its values stay whole', async () => {
  const { east, source, run, world } = await startPair('split')
  const { kv } = source
  const writes = putsOf(['in/a', 'out/a'], 'x'.repeat(VALUE_BYTES))
  await run(kv.batch(writes))
  const values = async () => (await run(entriesOf(kv as KeyMesh))).map(({ value }) => value)
  const before = await values()
  const at = await run(momentOf(kv))
  await run(kv.batch(writes.map(({ put }) => ({ put, value: 'y'.repeat(VALUE_BYTES) }))))
  await expect(run(restoreToMoment(kv, { at, prefix: 'in/' }))).rejects.toThrow('would lose a part')
  await run(restoreToMoment(kv, { at }))
  expect(await values()).toEqual(before)
  // The outlines end with the moment.
  await world.run(10_000)
  for (const group of [1, 2]) {
    const { history } =
      east.cluster.nodes[0]?.server?.nodeReplicas.get(group)?.state ?? expect.unreachable()
    for (let block = 0; block < history.endBlock; block++)
      expect(history.outlines.get(block)).toBeUndefined()
  }
})

test('deletes stay few while they are slow, and outlast an overload', async () => {
  const { source, run, at } = await withNewValues()
  const { context } = source
  const codes = ['overloaded', 'unknown_outcome'] as const
  const lengths: number[] = []
  const call: CallContext['call'] = (operation, options, done) => {
    const sent: CallOperation = operation
    if (sent.kind !== 'mutate' || sent.operation.type !== 'restore')
      return context.call(operation, options, done)
    const { length } = sent.operation.records
    const code = codes[lengths.push(length) - 3]
    return context.timers.after(100 * length, () => {
      if (code === undefined) context.call(operation, options, done)
      else done({ ok: false, failure: failure(code, 'the node is busy') })
    })
  }
  await run(restoreToMoment(bytesClient({ ...context, call }, 5_000), { at }))
  expect(await run(entriesOf(source.kv as KeyMesh))).toEqual([])
  expect(Math.max(...lengths)).toBeLessThanOrEqual(8)
})

test('a moment has whole values, even above the revision of a prepared transaction', async () => {
  const { source, east, run, world } = await startPair('prepared')
  const value = 'x'.repeat(VALUE_BYTES)
  const keys = [...'abcdefgh']
  await run(source.kv.batch(putsOf(keys, value)))
  await world.run(5_000)
  // A prepared transaction keeps `settledUpTo` below the revisions of other keys.
  for (const group of [1, 2]) {
    const { backups } =
      east.cluster.nodes[0]?.server?.nodeReplicas.get(group)?.state ?? expect.unreachable()
    const cutOf = backups.cutOf.bind(backups)
    backups.cutOf = (backup) => {
      const cut = BACKUP_REPLY.decode(cutOf(backup) as Uint8Array)
      return BACKUP_REPLY.encode(cut.type === 'cut' ? { ...cut, settledUpTo: 0 } : cut)
    }
  }
  const stored = await run(withData(source, undefined, (data) => collect(data.keys())))
  expect(stored.map((one) => one.value.length)).toEqual(keys.map(() => VALUE_BYTES))
})

test('the search for split transactions gets each large value only once', async () => {
  const { source, run } = await startPair('crossings', {}, { partitions: 64 })
  const at = await run(momentOf(source.kv))
  const keys = Array.from({ length: 80 }, (_, i) => `new/${i}`)
  for (const key of keys) await run(source.kv.put(key, 'x'.repeat(1_000_000)))
  let changes = 0
  const call: CallContext['call'] = (operation, options, done) =>
    source.context.call(operation, options, (outcome) => {
      const got: CallOutcome = outcome
      if (got.ok && got.kind === 'watch')
        for (const page of got.pages) changes += page.changes.length
      done(outcome)
    })
  const kv = bytesClient({ ...source.context, call }, 5_000)
  await run(restoreToMoment(kv, { at, prefix: 'new/' }))
  expect(changes).toBe(keys.length)
})
