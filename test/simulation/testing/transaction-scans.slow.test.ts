import { expect, test } from 'vitest'
import { type Random, seededRandom } from '../../../src/base/platform/random.ts'
import type { KeyMesh, Tx } from '../../../src/client/api/api.ts'
import type { TxScanOptions } from '../../../src/client/api/key-api.ts'
import { partitionOf } from '../../../src/client/keys/placement.ts'
import { simulate } from '../../../src/testing/simulate.ts'
import { scaled } from '../../scale.ts'

const SMALL = { seed: 1, nodes: 1, partitions: 4 }
const PREFIXES = ['{b}', 'plain/', '{a}']
const RESTS = ['', 'a', 'aa', 'ab', 'b', 'ba', 'c']
const KEYS = PREFIXES.flatMap((prefix) => RESTS.map((rest) => prefix + rest))

const pick = <T>(random: Random, items: readonly T[]): T => items[random.below(items.length)] as T

interface Query extends TxScanOptions {
  prefixes?: string[]
  prefix?: string
  start?: string
  end?: string
}

async function pairsOf(reader: Pick<Tx, 'scan'>, query: Omit<Query, 'keysOnly'>) {
  const pairs: [string, unknown][] = []
  for await (const { key, value } of reader.scan(query)) pairs.push([key, value])
  return pairs
}

function drawQuery(random: Random): Query {
  const hasPrefixes = random.below(2) === 0
  const query: Query = hasPrefixes ? { prefixes: PREFIXES.slice(random.below(2)) } : {}
  for (const name of ['prefix', 'start', 'end'] as const) {
    if (random.below(4) === 0) query[name] = pick(random, hasPrefixes ? RESTS : KEYS)
  }
  if (random.below(3) > 0) query.limit = 1 + random.below(6)
  return { ...query, reverse: random.below(2) === 0 }
}

function expectedPairs(model: ReadonlyMap<string, number>, query: Query) {
  const { prefixes = [''], prefix = '', start = '', end = '~', reverse, limit } = query
  const rests = (query.prefixes ? RESTS : KEYS.toSorted()).filter(
    (rest) => rest.startsWith(prefix) && rest >= start && rest < end
  )
  const keys = rests
    .flatMap((rest) => prefixes.map((it) => it + rest))
    .filter((key) => model.has(key))
  return (reverse ? keys.reverse() : keys).slice(0, limit).map((key) => [key, model.get(key)])
}

async function writeRandomly(writer: Tx | KeyMesh, model: Map<string, number>, random: Random) {
  const [key, value, kind] = [pick(random, KEYS), 1 + random.below(1e9), random.below(3)]
  if (kind === 0) model.delete(key)
  else model.set(key, value + (kind === 1 ? 0 : (model.get(key) ?? 0)))
  if (kind === 0) await writer.delete(key)
  else await (kind === 1 ? writer.put(key, value) : writer.increment(key, value))
}

test('scans match a model, and are repeated exactly if a write changes their result', async () => {
  await simulate(SMALL, async ({ clients, sleep }) => {
    const [kv, other] = [clients[0].namespace('n/'), clients[1].namespace('n/')]
    const random = seededRandom('model')
    const model = new Map<string, number>()
    for (let round = 0; round < scaled(20, 500); round++) {
      const query = drawQuery(random)
      await kv.transaction(async (tx) => {
        expect(tx.attempt).toBe(1)
        for (let i = 0; i < 4; i++) await writeRandomly(tx, model, random)
        expect(await pairsOf(tx, query)).toEqual(expectedPairs(model, query))
      })
      const before = await pairsOf(kv, query)
      expect(before).toEqual(expectedPairs(model, query))
      // An unresolved transaction would cause a retry too.
      await sleep(150)
      const result = await kv.transaction(async (tx) => {
        const pairs = await pairsOf(tx, query)
        if (tx.attempt === 1) await writeRandomly(other, model, random)
        // Without a later read or a write, the scan would be valid as of its own moment.
        if (round % 2 === 0) await tx.get('unwritten')
        else tx.delete('unwritten')
        return { pairs, isRepeated: tx.attempt > 1 }
      })
      const pairs = expectedPairs(model, query)
      expect(result).toEqual({ pairs, isRepeated: String(pairs) !== String(before) })
      await sleep(150)
    }
  })
})

test('a scan sees what its own loop writes ahead of it, also in a nested transaction', async () => {
  await simulate(SMALL, async ({ clients: [kv] }) => {
    const random = seededRandom('loop')
    const model = new Map<string, number>()
    const loop = async (tx: Tx, query: Query, keysOnly: boolean): Promise<void> => {
      const { limit = Infinity, ...range } = query
      const order = expectedPairs(new Map(KEYS.map((key) => [key, 0])), range).map(([key]) => key)
      const next = () => order.splice(0, order.findIndex((it) => model.has(String(it))) + 1).at(-1)
      let count = 0
      for await (const entry of tx.scan({ ...query, keysOnly: keysOnly as false })) {
        expect(entry.key).toBe(next())
        if (!keysOnly) expect(entry.value).toBe(model.get(entry.key))
        count++
        for (let i = random.below(12); i > 0; i--) await writeRandomly(tx, model, random)
      }
      if (count !== limit) expect(next()).toBeUndefined()
    }
    for (let round = 0; round < scaled(150, 3_000); round++) {
      const [query, keysOnly] = [drawQuery(random), random.below(4) === 0]
      await kv.transaction(async (tx) => {
        expect(tx.attempt).toBe(1)
        await writeRandomly(tx, model, random)
        if (round % 2 === 0) await loop(tx, query, keysOnly)
        else await kv.transaction((nested) => loop(nested, query, keysOnly))
      })
    }
  })
})

test('a loop that keeps adding keys ahead of its scan ends at the limit', async () => {
  await simulate(SMALL, async ({ clients: [kv] }) => {
    const endless = kv.transaction(async (tx) => {
      tx.put('100000', 0)
      for await (const { key } of tx.scan()) tx.put(String(Number(key) + 1), 0)
    })
    await expect(endless).rejects.toMatchObject({ code: 'too_large' })
  })
})

/** Each transaction stores the number of keys that it saw, so a phantom yields a duplicate. */
async function takeNumbers(kv: KeyMesh, prefix: string, count: number): Promise<void> {
  for (let i = 0; i < count; i++) {
    const key = `${prefix}${kv.runtime.random()}`
    const take = async (tx: Tx) => tx.put(key, (await pairsOf(tx, { prefix })).length)
    await kv.transaction(take, { timeout: 600_000 })
  }
}

test.each(['{one}/', 'all/'])('no phantom appears in %s under faults', async (prefix) => {
  for (let seed = 1; seed <= scaled(1, 8); seed++) {
    const faults = ['kill', 'cut', 'pause', 'clock'] as const
    const options = { seed, partitions: 4, clients: 4, faults }
    await simulate(options, async ({ clients, cluster }) => {
      const count = scaled(4, 20)
      await Promise.all(clients.map((kv) => takeNumbers(kv, prefix, count)))
      await cluster.heal()
      const numbers = (await pairsOf(clients[0], { prefix })).map(([, value]) => value as number)
      expect(numbers.sort((a, b) => a - b)).toEqual([...Array(4 * count).keys()])
    })
  }
})

test('a key that expires during the callback causes a retry', async () => {
  await simulate(SMALL, async ({ clients: [kv], sleep }) => {
    await kv.put('lease', 1, { ttl: 100 })
    const seen: unknown[] = []
    await kv.transaction(async (tx) => {
      seen.push(await pairsOf(tx, {}))
      await sleep(200)
    })
    expect([seen[0], seen.at(-1)]).toEqual([[['lease', 1]], []])
  })
})

/** The condition needs a commit, which takes range intents. */
function scanWithCommit(tx: Tx) {
  tx.check({ key: 'absent', exists: false })
  return pairsOf(tx, { prefix: 'k' })
}

test('transactions that keep scanning a range do not starve its writers', async () => {
  const options = { seed: 1, partitions: 2, timeout: 2_000 }
  await simulate(options, async ({ clients: [kv, writer], sleep, random }) => {
    let isWritten = false
    const readers = Array.from({ length: 24 }, async () => {
      while (!isWritten) {
        await sleep(30 * random())
        await kv.transaction(scanWithCommit)
      }
    })
    await sleep(50)
    await writer.put('k', 1)
    await sleep(scaled(100, 500))
    await writer.batch([0, 1].map((partition) => ({ put: keyIn(partition, 'k'), value: 2 })))
    isWritten = true
    await Promise.all(readers)
    expect(await kv.get('k')).toBe(2)
  })
})

test('writers that scan are starved neither by readers nor by each other', async () => {
  await simulate({ seed: 1, partitions: 2 }, async ({ clients: [kv, writer], sleep, random }) => {
    let isWritten = false
    const readers = Array.from({ length: 24 }, async () => {
      while (!isWritten) {
        await sleep(30 * random())
        await kv.transaction(scanWithCommit)
      }
    })
    await sleep(50)
    const writes = [0, 1, 0, 1].map((partition, i) => {
      const count = async (tx: Tx) =>
        tx.put(keyIn(partition, `k${i}`), (await pairsOf(tx, { prefix: 'k' })).length)
      return writer.transaction(count, { timeout: 5_000 })
    })
    await Promise.all(writes)
    isWritten = true
    await Promise.all(readers)
    expect((await pairsOf(kv, {})).map(([, count]) => count).sort()).toEqual([0, 1, 2, 3])
  })
})

test('a rollback discards writes and conditions, and still validates the reads', async () => {
  await simulate(SMALL, async ({ clients: [kv, other] }) => {
    const seen = await kv.transaction(async (tx) => {
      const pairs = await pairsOf(tx, {})
      if (tx.attempt === 1) await other.put('new', 1)
      await tx.get('new')
      tx.put('before', 1)
      tx.check({ key: 'absent', exists: true })
      tx.rollback()
      tx.put('after', 1)
      return pairs
    })
    expect([seen, await pairsOf(kv, {})]).toEqual([[['new', 1]], [['new', 1]]])
  })
})

function keyIn(partition: number, name: string): string {
  return partitionOf(name, 2) === partition ? name : keyIn(partition, `${name}+`)
}

test('wrong use is rejected', async () => {
  await simulate(SMALL, async ({ clients: [kv] }) => {
    expect(() => kv.scan({ prefixes: ['ab', 'c', 'a'] })).toThrow(
      'prefixes[0] begins with prefixes[2]'
    )
    expect(await pairsOf(kv, { prefixes: [] })).toEqual([])
    const stale = kv.transaction((tx) => pairsOf(tx, { consistency: 'eventual' } as Query))
    await expect(stale).rejects.toThrow('no option consistency')
    const escaped = await kv.transaction((tx) => Promise.resolve(tx.scan()))
    await expect(escaped.next()).rejects.toMatchObject({ code: 'closed' })
  })
})
