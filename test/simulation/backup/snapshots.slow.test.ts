import { expect, test } from 'vitest'
import { SNAPSHOT_LEASE_MS } from '../../../src/base/protocol/backup/operation.ts'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import type { TxScanOptions } from '../../../src/client/api/key-api.ts'
import { internalsOf } from '../../../src/client/calls/internals.ts'
import { text } from '../../../src/client/codecs/codecs.ts'
import type { CallOperation, CallOutcome } from '../../../src/client/routing/calls/types.ts'
import type { Simulation } from '../../../src/testing/api.ts'
import { simulate } from '../../../src/testing/simulate.ts'
import { cursorOf, HOUR_MS, setHistory } from '../../support/backup/snapshot-fixture.ts'
import { toArray } from '../../support/files/workload.ts'

const KEYS = Array.from({ length: 600 }, (_, i) => `k/${'ab'[i % 2]}/${i}`)
const SCANS: readonly TxScanOptions[] = [
  {},
  { keysOnly: true },
  { limit: 3 },
  { prefix: 'k/b/' },
  { start: 'k/a/3', end: 'k/b/2' },
  { start: 'x' },
  { prefixes: ['k/b/', 'k/a/'], prefix: '', start: '2', limit: 150 }
].flatMap((options) => [options, { ...options, reverse: true }])

const refusal = (code: string, message: RegExp) => ({
  code,
  message: expect.stringMatching(message)
})

async function run(historyMs: number, program: (kv: KeyMesh, sim: Simulation) => Promise<void>) {
  await simulate({ seed: 1, nodes: 1, partitions: 2, logs: 2 }, async (sim) => {
    const [kv] = sim.clients
    if (historyMs > 0) await setHistory(kv, historyMs).then(() => cursorOf(kv))
    await program(kv, sim)
  })
}

const putAll = (kv: KeyMesh, keys: readonly string[], value: unknown) =>
  kv.batch(keys.map((put) => ({ put, value })))

async function readAll(reader: Pick<KeyMesh, 'scan' | 'getMany' | 'count'>, prefix = {}) {
  const scans: string[] = []
  for (const options of SCANS) {
    const entries = await toArray(reader.scan({ ...prefix, ...options } as object))
    scans.push(entries.map(({ key, value, revision }) => [key, `${value}`.length, revision]).join())
  }
  const values = await reader.getMany([...KEYS, 'k/a/0', 'k/none'])
  return { scans, values, count: await reader.count(prefix) }
}

test.each([0, HOUR_MS])('reads return what they did at the moment, with %d ms of history', (ms) =>
  run(ms, async (kv) => {
    await putAll(kv, ['j', 'l', ...KEYS.filter((_, i) => i % 7 > 0)], 'old')
    await putAll(kv, KEYS.slice(20, 28), 'large'.repeat(20_000))
    const expected = await readAll(kv, { prefix: 'k/' })
    const early = await kv.snapshot({ prefix: 'k/' })
    await putAll(
      kv,
      KEYS.filter((_, i) => i % 3 > 0),
      'newer'
    )
    await kv.clear({ prefix: 'k/a/2' })
    expect(early.cursor !== undefined).toBe(ms > 0)
    const snapshot = early.cursor ? await kv.snapshot({ prefix: 'k/', at: early.cursor }) : early
    await putAll(kv, KEYS.slice(550), 'newest')
    expect(await readAll(snapshot)).toEqual(expected)
  })
)

test('TTLs and leases are judged at the moment', () =>
  run(HOUR_MS, async (kv, sim) => {
    const lock = await kv.lock('leased')
    await kv.put('leased', 1, { lease: lock })
    await kv.put('short', 1, { ttl: 500 })
    await kv.put('long', 1, { ttl: 3_000 })
    await sim.sleep(1_000)
    const at = new Date(sim.now())
    await sim.sleep(3_000)
    await lock.release()
    const past = await kv.snapshot({ at })
    expect(past.time).toEqual(at)
    expect(await past.getMany(['leased', 'short', 'long'])).toEqual([1, undefined, 1])
    expect((await past.getEntry('long'))?.expiresIn).toBeCloseTo(2_000, -3)
    expect(await (await kv.snapshot()).count()).toBe(0)
  }))

test('a moment that the history lacks is refused, with the range or the remedy', () =>
  run(HOUR_MS, async (kv, sim) => {
    const cursor = await cursorOf(kv)
    const inMs = (ms: number): Date => new Date(sim.now() + ms)
    for (const [at, code, message] of [
      [inMs(-60_000), 'compacted', /too old; the history reaches from \S+Z to \S+Z/],
      [inMs(60_000), 'invalid_argument', /in the future; the history reaches/],
      [cursor.replace(/-\w+-/, '-00000000-'), 'invalid_argument', /another cluster/],
      [new Date(Number.NaN), 'invalid_argument', /valid Date/],
      ['10m', 'invalid_argument', /valid Date/],
      [undefined as never, 'invalid_argument', /at is undefined/]
    ] as const)
      await expect(kv.snapshot({ at })).rejects.toMatchObject(refusal(code, message))
    // The client's clock may be slightly ahead.
    await kv.snapshot({ at: inMs(500) })
    await setHistory(kv, 0)
    await expect(kv.snapshot({ at: cursor })).rejects.toThrow('keymesh cluster set history')
  }))

test('namespaces and codecs apply, and reads outside the prefix are refused', () =>
  run(0, async (kv) => {
    await putAll(kv, ['shop/order/1', 'shop/user/1'], 7)
    const snapshot = await kv.namespace('shop/').snapshot({ prefix: 'order/' })
    expect(await toArray(snapshot.scan())).toMatchObject([{ key: 'order/1', value: 7 }])
    expect(await snapshot.namespace('order/', { codec: text }).get('1')).toBe('7')
    await expect(snapshot.get('user/1')).rejects.toThrow('"shop/user/1" is outside')
    await expect(snapshot.count({ prefix: 'o' })).rejects.toThrow('outside')
    await expect(snapshot.namespace('user/').count()).rejects.toThrow('outside')
    expect(() => snapshot.scan({ prefixes: ['order/', 'user/'] })).toThrow('outside')
    expect(() => snapshot.scan({ consistency: 'eventual' } as object)).toThrow('unknown option')
    await snapshot.close()
    await expect(snapshot.get('order/1')).rejects.toMatchObject({ code: 'closed' })
  }))

test('a snapshot lasts as long as its client', () =>
  run(HOUR_MS, async (kv, { clients: [, closing], cluster, sleep }) => {
    const fill = (client: KeyMesh) =>
      Promise.all(Array.from({ length: 15 }, () => client.snapshot()))
    const kept = await kv.snapshot()
    await fill(closing)
    await expect(kv.snapshot()).rejects.toMatchObject(refusal('overloaded', /too many snapshots/))
    const opening = closing.snapshot().catch((error) => error.code)
    await closing.close()
    expect(await opening).toBe('closed')
    const paused = await cluster.connect()
    const [dropped] = await fill(paused)
    cluster.pauseClient(paused, SNAPSHOT_LEASE_MS + 1_000)
    await sleep(SNAPSHOT_LEASE_MS + 2_000)
    await expect(dropped?.get('a')).rejects.toMatchObject(refusal('unavailable', /30 seconds/))
    await fill(kv)
    expect(await kept.count()).toBe(0)
  }))

test('opening reports its progress, can be aborted, and fails if the history goes', () =>
  run(HOUR_MS, async (kv) => {
    const at = await cursorOf(kv)
    for (let round = 0; round < 5; round++) await putAll(kv, KEYS, round)
    const fractions: number[] = []
    await kv.snapshot({ at, onProgress: (fraction) => void fractions.push(fraction) })
    expect([fractions[0], fractions.at(-1), fractions]).toEqual([0, 1, fractions.toSorted()])
    const controller = new AbortController()
    const aborting = { at, signal: controller.signal, onProgress: () => controller.abort('enough') }
    await expect(kv.snapshot(aborting)).rejects.toBe('enough')
    let turningOff: Promise<void> | undefined
    const onProgress = (): void => {
      turningOff ??= setHistory(kv, 0)
    }
    const openings = Array.from({ length: 8 }, () => kv.snapshot({ at, onProgress }))
    await expect(Promise.all(openings)).rejects.toMatchObject(refusal('compacted', /was trimmed/))
    await turningOff
  }))

/** Lets `alter` see and replace the outcome of each call of the client. */
function intercept(
  kv: KeyMesh,
  alter: (call: CallOperation, outcome: CallOutcome) => unknown
): void {
  const { context } = internalsOf(kv, 'intercept')
  const { call } = context
  const altered: typeof call = (operation, options, done) =>
    call(operation, options, (outcome) => done((alter(operation, outcome) ?? outcome) as never))
  Object.assign(context, { call: altered })
}

test('with history no step pauses writes, and a read transfers only its keys', () =>
  run(HOUR_MS, async (kv) => {
    await putAll(kv, KEYS, 1)
    const seen = { pauseMs: 0, rows: 0 }
    intercept(kv, (call, outcome) => {
      if (call.kind === 'mutate' && call.operation.type === 'backup')
        seen.pauseMs += call.operation.pauseMs
      if (outcome.ok && outcome.kind === 'backup' && outcome.reply.type === 'rows')
        seen.rows += outcome.reply.rows.length
    })
    const snapshot = await kv.snapshot()
    await snapshot.getMany(['k/a/0', 'k/a/1'])
    await snapshot.count({ prefix: 'k/a/100' })
    expect(seen).toEqual({ pauseMs: 0, rows: 3 })
  }))

test('a rewind that stands still fails', () =>
  run(HOUR_MS, async (kv) => {
    const reply = { type: 'rewinding', blocks: 1 }
    intercept(kv, ({ kind }, outcome) => (kind === 'backup' ? { ...outcome, reply } : outcome))
    await expect(kv.snapshot()).rejects.toMatchObject(refusal('unavailable', /stopped rewinding/))
  }))

test('the present is read with a pause if the history is trimmed meanwhile', () =>
  run(HOUR_MS, async (kv) => {
    await kv.put('a', 1)
    const range = { isEnabled: true, oldest: 1, now: 1, time: 0 }
    intercept(kv, ({ kind }, outcome) =>
      kind === 'history-range' ? { ...outcome, range } : outcome
    )
    const snapshot = await kv.snapshot()
    expect([snapshot.cursor, await snapshot.get('a')]).toEqual([undefined, 1])
  }))
