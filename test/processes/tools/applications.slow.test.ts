import { describe, expect, test } from 'vitest'
import { idsBelow, LAYOUTS, type LayoutName } from '../../../bench/applications/application.ts'
import { APPLICATIONS, type ApplicationName } from '../../../bench/applications/applications.ts'
import type { Database, Row, Scan, Transaction } from '../../../bench/applications/database.ts'
import { Driver } from '../../../bench/applications/driver.ts'
import { keyMeshDatabase } from '../../../bench/applications/keymesh-database.ts'
import { parseOptions } from '../../../bench/applications/options.ts'
import { resultsTable, type Sample } from '../../../bench/applications/report.ts'
import { seededRandom } from '../../../src/base/platform/random.ts'
import { KeyMeshError } from '../../../src/client/index.ts'
import { simulate } from '../../../src/testing/index.ts'

// The audits of the application benchmarks accept a correct store, and find planted faults.

const SIZES = {
  tpcc: { warehouses: 2, items: 40, customers: 6, orders: 2 },
  smallbank: { customers: 20, hotspot: 4 },
  retwis: { users: 10 }
}
const NAMES = Object.keys(SIZES) as ApplicationName[]

/** Returns the keys that a commit really writes, given those that it should. */
type Fault = (keys: string[]) => string[]

/** A store without isolation, which is correct while transactions run one at a time. */
class MemoryDatabase implements Database {
  readonly values = new Map<string, unknown>()
  fault: Fault = (keys) => keys
  losesReplies = false

  async transaction<Result>(run: (tx: Transaction) => Promise<Result>): Promise<Result> {
    const writes = new Map<string, () => unknown>()
    const { values } = this
    const result = await run({
      getMany: (keys) => Promise.resolve(keys.map((key) => values.get(key)) as never),
      scan: (scan) => Promise.resolve(this.#scan(scan)),
      put: (key, value) => writes.set(key, () => values.set(key, value)),
      delete: (key) => writes.set(key, () => values.delete(key)),
      increment: (key, by) => writes.set(key, () => values.set(key, Number(values.get(key)) + by))
    })
    for (const key of this.fault([...writes.keys()])) writes.get(key)?.()
    if (this.losesReplies) throw new Error('the reply is lost')
    return result
  }

  putAll(rows: readonly Row[]): Promise<void> {
    for (const { key, value } of rows) this.values.set(key, value)
    return Promise.resolve()
  }

  readAll<Value>(prefix: string): Promise<Row<Value>[]> {
    return Promise.resolve(this.#scan({ prefix }))
  }

  codeOf(): undefined {}

  #scan<Value>({ prefix, start = prefix, limit, reverse }: Scan): Row<Value>[] {
    const keys = [...this.values.keys()].filter((key) => key.startsWith(prefix) && key >= start)
    keys.sort()
    if (reverse) keys.reverse()
    return keys.slice(0, limit).map((key) => ({ key, value: this.values.get(key) as Value }))
  }
}

async function loaded(name: ApplicationName, database: Database, layout: LayoutName = 'plain') {
  const application = APPLICATIONS[name]
  const random = seededRandom(name)
  const workload = application.workload(SIZES[name], LAYOUTS[layout], random)
  const driver = new Driver(workload, database, application.mix, random)
  await driver.load()
  return driver
}

async function transact(driver: Driver, count: number): Promise<void> {
  for (let done = 0; done < count; done++) await driver.transact()
}

/** Plants `fault` in the first commit that it changes, and returns what the audit finds. */
async function faultsAfter(name: ApplicationName, fault: Fault): Promise<string> {
  const database = new MemoryDatabase()
  const driver = await loaded(name, database, 'tagged')
  await transact(driver, 50)
  expect(await driver.audit()).toEqual([])
  let isPlanted = false
  database.fault = (keys) => {
    const written = fault(keys)
    isPlanted = written.length !== keys.length
    return written
  }
  for (let left = 1_000; left > 0 && !isPlanted; left--) await driver.transact()
  expect(isPlanted).toBe(true)
  return (await driver.audit()).join('\n')
}

describe.each(NAMES)('%s', (name) => {
  test.each(['plain', 'tagged'] as const)('keeps exact books with %s keys', async (layout) => {
    const { value } = await simulate({ seed: name, logs: 2 }, async ({ clients: [kv] }) => {
      const driver = await loaded(name, keyMeshDatabase(kv, KeyMeshError), layout)
      await Promise.all(idsBelow(4).map(() => transact(driver, 20)))
      return { completed: driver.completed, faults: await driver.audit() }
    })
    expect(value).toEqual({ completed: 80, faults: [] })
  })

  test('finds that transactions were not isolated', async () => {
    const driver = await loaded(name, new MemoryDatabase())
    await Promise.allSettled(idsBelow(8).map(() => transact(driver, 20)))
    expect(await driver.audit()).not.toEqual([])
  })

  test('finds a commit that was acknowledged and lost', async () => {
    // An amalgamation, with its three writes, leaves the sum of the accounts as it is.
    const loseCommit: Fault = (keys) => (keys.length === 3 ? keys : [])
    expect(await faultsAfter(name, loseCommit)).toMatch(/^\w+: the books have grown by/)
  })

  test('accepts a commit whose reply was lost', async () => {
    const database = new MemoryDatabase()
    const driver = await loaded(name, database)
    database.losesReplies = true
    for (const _ of idsBelow(10)) await expect(driver.transact()).rejects.toThrow('is lost')
    database.losesReplies = false
    expect(await driver.audit()).toEqual([])
  })
})

// A write of the second pattern is lost, in a commit that also writes a key of the first.
test.each([
  ['tpcc', /history/, /\}\/ytd/, [1, 8]],
  ['tpcc', /history/, /d\d\/ytd/, [1, 9]],
  ['tpcc', /history/, /history/, [8, 9, 10]],
  ['tpcc', /history/, /\/customer/, [10]],
  ['tpcc', /next/, /next/, [2]],
  ['tpcc', /next/, /\/new\//, [2, 5, 11]],
  ['tpcc', /next/, /line.*00$/, [4, 6]],
  ['tpcc', /next/, /by-customer/, 'the index of orders'],
  ['tpcc', /next/, /stock/, 'the sold quantity'],
  ['tpcc', /d9\/customer.*d9\/new|d9\/new.*d9\/customer/, /line/, [7, 10, 12]],
  ['smallbank', /savings.*checking/, /checking/, 'money: '],
  ['retwis', /mention/, /mention/, 'the mention of'],
  ['retwis', /mention/, /tweet/, 'is missing, but its mention is not'],
  ['retwis', /mention/, /timeline/, 'timeline counts'],
  ['retwis', /name/, /profile/, 'profile counts undefined'],
  ['retwis', /follows/, /followers/, 'followers counts']
] as const)('%s with %s finds a lost write of %s', async (name, commit, lost, expected) => {
  const faults = await faultsAfter(name, (keys) =>
    commit.test(keys.join()) ? keys.filter((key) => !lost.test(key)) : keys
  )
  if (typeof expected === 'string') expect(faults).toContain(expected)
  else for (const number of expected) expect(faults).toContain(`condition ${number} fails`)
})

test('the audits find a gap among the new orders, and overdrawn savings', async () => {
  const [shop, bank] = [new MemoryDatabase(), new MemoryDatabase()]
  const [tpcc, smallbank] = [await loaded('tpcc', shop), await loaded('smallbank', bank)]
  shop.values.set('w/0/d0/new/00000005', 5)
  expect(await tpcc.audit()).toContain('condition 3 fails at w/0/d0/')
  bank.values.set('account/1/savings', -1)
  expect(await smallbank.audit()).toContain('account/1/savings is overdrawn')
})

test('ratios are taken within a round, and between builds with the same keys', () => {
  const costs = { p99Ms: 9, attemptsPerCommit: 1.5, nodesMicros: 4_000, clientMicros: 1_000 }
  const turns = (system: string, layout: LayoutName | undefined, rates: number[]): Sample[] =>
    rates.map((perSecond, round) => {
      return { system, layout, round, perSecond, ...costs, failed: [], isSettled: true }
    })
  const table = resultsTable([
    ...turns('KeyMesh', 'plain', [1, 100, 300]),
    ...turns('old', 'plain', [1, 50, 50]),
    ...turns('KeyMesh', 'tagged', [1, 400, 400]),
    ...turns('old', 'tagged', [1, 100, 200]),
    ...turns('etcd', undefined, [1, 100, 100])
  ])
  const rest = '9.00 | 1.50 | 4.00 | 1.00 |'
  expect(table).toContain('| subject | per second | ÷ old | ÷ etcd |')
  expect(table.split('\n').slice(2)).toEqual([
    `| KeyMesh, plain | 200 (100-300) | 4.00 (2.00-6.00) | 2.00 (1.00-3.00) | ${rest}`,
    `| old, plain | 50 (50-50) | - | 0.50 (0.50-0.50) | ${rest}`,
    `| KeyMesh, tagged | 400 (400-400) | 3.00 (2.00-4.00) | 4.00 (4.00-4.00) | ${rest}`,
    `| old, tagged | 150 (100-200) | - | 1.50 (1.00-2.00) | ${rest}`,
    `| etcd | 100 (100-100) | - | - | ${rest}`
  ])
})

test.each([
  ['tpcc', '--keys hashed', '--keys accepts plain, tagged'],
  ['tpcc', '--transactions post', '--transactions accepts new-order, payment'],
  ['tpcc', '--users 5', "Unknown option '--users'"],
  ['smallbank', '--customers 1', '--customers: a whole number of at least 2'],
  ['retwis', '--subjects commit', 'only if --commit is given']
] as const)('%s %s is rejected', (name, args, message) => {
  expect(() => parseOptions(name, args.split(' '))).toThrow(message)
})
