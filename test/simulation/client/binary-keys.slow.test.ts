import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { z } from 'zod'
import { compareBytes, concatBytes, utf8, utf8Text } from '../../../src/base/protocol/bytes.ts'
import { losslessBytes, losslessText } from '../../../src/base/protocol/encoding/lossless-text.ts'
import type { KeyMesh, Tx } from '../../../src/client/api/api.ts'
import type { Key } from '../../../src/client/api/key-api.ts'
import type { KeyEvent } from '../../../src/client/api/watch-api.ts'
import { keyPart } from '../../../src/client/calls/arguments.ts'
import { bytes as bytesCodec } from '../../../src/client/codecs/codecs.ts'
import { liveKey, livePrefix } from '../../../src/client/watches/live-keys.ts'
import { mirror } from '../../../src/client/watches/mirror.ts'
import { openFiles } from '../../../src/layers/files/index.ts'
import { queue } from '../../../src/layers/queue/index.ts'
import { escapeId, unescapeId } from '../../../src/layers/queue/job-id.ts'
import { readCatalogue } from '../../../src/layers/tables/catalogue.ts'
import {
  defineTable,
  openTables,
  packTuple,
  unpackTuple
} from '../../../src/layers/tables/index.ts'
import { simulate } from '../../../src/testing/index.ts'
import { scaled } from '../../scale.ts'
import { collect, SMALL, until } from '../recipes/queue-fixture.ts'

const EDGE_BYTES = [0, 0x7f, 0x80, 0x8f, 0x90, 0xa0, 0xbf, 0xc0, 0xc2, 0xe0, 0xed, 0xf0, 0xf4, 0xf8]
/** Lossy decoding makes some of these equal, and UTF-16 sorts them differently. */
const TRAPS = [
  ...['\ufffd', '\ufeff', '\u{1f4a9}', 'é'].map(utf8),
  ...[[0xff], [0xfe], [0xc3], [0xed, 0xb3, 0xbf]].map((bytes) => Uint8Array.from(bytes))
]
const piece = fc.oneof(
  fc.constantFrom(...TRAPS),
  fc.array(fc.constantFrom(...EDGE_BYTES), { minLength: 1 }).map((all) => Uint8Array.from(all)),
  fc.string({ unit: 'binary', minLength: 1 }).map(utf8),
  fc.integer().map((number) => packTuple(['ada', number]))
)
const anyKey = fc.array(piece, { minLength: 1, maxLength: 3 }).map(concatBytes)

type Pair = readonly [Uint8Array, number]
type Keys = KeyMesh<number>

const pairsOf = (all: Iterable<readonly [Key, number]>): Pair[] =>
  Array.from(all, ([key, value]) => [keyPart(key), value])
const sorted = (pairs: Pair[]) => pairs.sort(([a], [b]) => compareBytes(a, b))

test('bytes and their text correspond one to one', async () => {
  const roundTrip = fc.property(anyKey, (bytes) => {
    expect(losslessBytes(losslessText(bytes))).toEqual(bytes)
    const id = `${losslessText(bytes)}daff`
    expect(unescapeId(escapeId(id).toWellFormed())).toBe(id)
    const text = utf8Text(bytes)
    if (text) expect(losslessText(Uint8Array.of(0xff, ...bytes))).toBe(`\udaff${text}`)
  })
  await fc.assert(roundTrip, { numRuns: 1_000, examples: [[new Uint8Array(9_000).fill(0xff)]] })
  for (const text of ['\ud800', '\uda41', '\udac3\udaa9'])
    expect(losslessBytes(text)).toBe(undefined)
  expect(unpackTuple(losslessText(packTuple(['ada', 1001])))).toEqual(['ada', 1001])
})

test('text that was cut within a character is not a key', () => {
  const halves = new Set<string>()
  for (let code = 0x1_0000; code <= 0x10_ffff; code++) {
    const character = String.fromCodePoint(code)
    if (/\p{Assigned}/u.test(character)) for (const half of character.split('')) halves.add(half)
  }
  for (const half of halves) expect(() => keyPart(`a${half}b`)).toThrow('not valid Unicode')
})

test('a binary key in a store of files or tables gives names that fit into URLs', async () => {
  await simulate(SMALL, async ({ clients: [kv] }) => {
    const files = await openFiles(kv, { prefix: 'f/' })
    await files.write('name', 'text')
    const name = defineTable({ schema: z.object({ id: z.number() }), key: ['id'] })
    await openTables(kv, { name }, { prefix: 't/' })
    const raw = kv.namespace('', { codec: bytesCodec })
    for (const { key, keyBytes, value } of await collect(raw.scan()))
      if (key.endsWith('name')) await raw.put(Uint8Array.of(...keyBytes, 0xff), value)
    const names = ['name', 'name\ufffd']
    expect((await collect(files.list())).map(({ path }) => path)).toEqual(names)
    expect([...(await readCatalogue(raw.namespace('t/'), {})).keys()]).toEqual(names)
  })
})

async function checkReads(
  reader: Pick<Tx<number>, 'get' | 'getEntry' | 'getMany' | 'scan'>,
  expected: Pair[]
): Promise<void> {
  const entries = await collect(reader.scan())
  expect(pairsOf(entries.map(({ key, value }) => [key, value]))).toEqual(expected)
  const keys = entries.map(({ key }) => key)
  const rest = await collect(reader.scan({ start: keys[2] ?? '', keysOnly: true, reverse: true }))
  expect(rest.map(({ key }) => key)).toEqual(keys.slice(2).reverse())
  const values = expected.map(([, value]) => value)
  expect(await reader.getMany(keys)).toEqual(values)
  expect(await Promise.all(keys.map((key) => reader.get(key)))).toEqual(values)
  const read = await Promise.all(expected.map(([key]) => reader.getEntry(key)))
  expect(read.map((entry) => entry?.key)).toEqual(keys)
}

/** Starts each way to follow keys. Returns functions that give what each has seen. */
async function follow(kv: Keys, keys: Uint8Array[], loops: Promise<unknown>[]) {
  const views: Record<string, () => Pair[]> = {}
  type Changes = Iterable<readonly [string, { value: number } | undefined]>
  const fold = <T>(name: string, source: AsyncIterable<T>, changesOf: (item: T) => Changes) => {
    const seen = new Map<string, number>()
    views[name] = () => sorted(pairsOf(seen))
    const loop = async () => {
      for await (const item of source)
        for (const [key, entry] of changesOf(item))
          entry ? seen.set(key, entry.value) : seen.delete(key)
    }
    loops.push(loop())
    return seen
  }
  const changeOf = (event: KeyEvent<number>) =>
    [event.key, event.type === 'put' ? event : undefined] as const
  fold('watch', kv.watch({ initial: true }), (event) => ('key' in event ? [changeOf(event)] : []))
  fold('changes', kv.changes({ initial: true }), ({ events }) => events.map(changeOf))
  for (const consistent of [false, true]) {
    const copy = await mirror(kv, { consistent })
    const seen = fold(`mirror.changes ${consistent}`, copy.changes(), (changes) => changes)
    for (const [key, value] of copy) seen.set(key, value)
    views[`mirror ${consistent}`] = () =>
      sorted(pairsOf(Array.from(copy.keys(), (key) => [key, copy.get(key) ?? -1])))
    views[`mirror.get ${consistent}`] = () =>
      keys.filter((key) => copy.has(key)).map((key) => [key, copy.get(key) ?? -1])
    const list = livePrefix(kv, '', { consistent })
    list.subscribe(() => {})
    views[`livePrefix ${consistent}`] = () => pairsOf(list.current.data ?? [])
  }
  for (const key of keys) liveKey(kv, losslessText(key)).subscribe(() => {})
  views.liveKey = () =>
    keys.map((key): Pair => [key, liveKey(kv, key).current.data ?? -1]).filter(([, n]) => n >= 0)
  return views
}

test('every way to read keeps binary keys apart and in order', async () => {
  const property = fc.property(fc.array(anyKey), piece, async (drawn, prefix) => {
    const unique = new Map([...TRAPS, ...drawn].map((key) => [key.join(), key]))
    const keys = [...unique.values()].sort(compareBytes)
    await simulate({ ...SMALL, partitions: 2, history: 3_600_000 }, async (sim) => {
      const kv = sim.clients[0].namespace('n').namespace<number>(prefix)
      await kv.batch(keys.filter((_, i) => i % 2 === 0).map((put) => ({ put, value: 0 })))
      const loops: Promise<unknown>[] = []
      const views = await follow(kv, keys, loops)
      await sim.sleep(1_000)
      const expected = keys.map((key, i): Pair => [key, i]).filter(([, i]) => i % 4 !== 2)
      await kv.transaction(async (tx) => {
        for (const { key } of (await collect(tx.scan())).slice(1)) tx.delete(key)
        for (const [key, value] of expected.slice(1)) tx.put(key, value)
        await checkReads(tx, expected)
      })
      await sim.sleep(2_000)
      for (const [name, view] of Object.entries(views)) expect(view(), name).toEqual(expected)
      await checkReads(kv, expected)
      for (const options of [{}, { at: new Date(sim.now() - 1_000) }]) {
        await using snapshot = await kv.snapshot(options)
        await checkReads(snapshot, expected)
      }
      const texts = expected.map(([key]) => losslessText(key))
      const { results } = await kv.txn({ ops: expected.map(([get]) => ({ get })) })
      expect(results).toMatchObject(texts.map((key) => ({ key })))
      expect(await Promise.all(texts.map((key) => kv.has(key)))).not.toContain(false)
      expect(await kv.count({ end: texts.at(-1) ?? '' })).toBe(texts.length - 1)
      await Promise.all([sim.clients[0].close(), ...loops])
    })
  })
  await fc.assert(property, { numRuns: scaled(2, 20), endOnFailure: true })
})

test('jobs with binary ids are listed, retried and run one by one', async () => {
  await simulate(SMALL, async (sim) => {
    const [kv] = sim.clients
    const jobs = queue(kv, 'q')
    await kv.namespace('queue/{q}/dead/').batch(TRAPS.map((put) => ({ put, value: 1 })))
    const ids = (await collect(jobs.deadLetters())).map(({ id }) => id)
    for (const [i, after] of ids.entries())
      expect(await collect(jobs.deadLetters({ after }))).toHaveLength(ids.length - i - 1)
    expect(await jobs.discard(ids.pop() ?? '')).toBe(true)
    expect(await jobs.retryAll()).toBe(TRAPS.length - 1)
    const ran: string[] = []
    void jobs.work({}, ({ id }) => ran.push(id))
    await until(sim, async () => (await jobs.counts()).pending === 0)
    expect(ran.sort()).toEqual(ids.sort())
  })
})
