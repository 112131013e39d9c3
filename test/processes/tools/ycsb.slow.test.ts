import { deflateSync } from 'node:zlib'
import { expect, test } from 'vitest'
import { AFTER_PAUSE, AT_ONCE } from '../../../bench/peers/first-seconds.ts'
import { keyAt, positionOf, zipfian } from '../../../bench/ycsb/keys.ts'
import { Operations, type Store } from '../../../bench/ycsb/operations.ts'
import { parseOptions } from '../../../bench/ycsb/options.ts'
import { plot, type Results } from '../../../bench/ycsb/plot.ts'
import { bytesField, bytesFieldsOf, integerField } from '../../../bench/ycsb/protobuf.ts'
import { record } from '../../../bench/ycsb/recorder.ts'
import { type Rate, ratesOverTime, ratesTable } from '../../../bench/ycsb/report.ts'
import { JSON_BYTES_MIN, jsonDocument } from '../../../bench/ycsb/values.ts'
import { seededRandom } from '../../../src/base/platform/random.ts'

test('records have distinct keys, which sort as their positions do', () => {
  const positions = Array.from({ length: 300_000 }, (_, number) => positionOf(number))
  expect(new Set(positions).size).toBe(positions.length)
  const some = positions.slice(0, 1_000)
  expect(some.map(keyAt).sort()).toEqual(some.toSorted((a, b) => a - b).map(keyAt))
})

test('ranks follow the zipfian distribution', () => {
  const rankOf = zipfian(1_000)
  const ranks = Array.from({ length: 20_000 }, (_, i) => rankOf(i / 20_000))
  const weights = Array.from({ length: 1_000 }, (_, rank) => (rank + 1) ** -0.99)
  const weightBelow = (end: number) => weights.slice(0, end).reduce((sum, one) => sum + one)
  for (const end of [1, 2, 10, 100, 500]) {
    const share = ranks.filter((rank) => rank < end).length / ranks.length
    expect(Math.abs(share - weightBelow(end) / weightBelow(1_000))).toBeLessThan(0.02)
  }
  expect(rankOf(1 - 2 ** -53)).toBe(999)
})

test('JSON values are valid, have the exact size, and compress', () => {
  const random = seededRandom('json')
  for (let bytes = JSON_BYTES_MIN; bytes < 400; bytes++) {
    expect(JSON.stringify(JSON.parse(jsonDocument(bytes, random))).length).toBe(bytes)
  }
  expect(deflateSync(jsonDocument(1_000, random)).length).toBeLessThan(500)
})

test('fields are encoded as Protocol Buffers, and found among others', () => {
  expect([...integerField(1, 150)]).toEqual([0x08, 0x96, 0x01])
  expect([...Buffer.concat(bytesField(2, 'hi'))]).toEqual([0x12, 0x02, 0x68, 0x69])
  const long = Buffer.alloc(20_000, 7)
  const others = [integerField(2, 2 ** 50), ...bytesField(18, 'other')]
  const message = Buffer.concat([...bytesField(2, 'hi'), ...others, ...bytesField(2, long)])
  expect(bytesFieldsOf(message, 2)).toEqual([Buffer.from('hi'), long])
  expect(() => bytesFieldsOf(message.subarray(0, -1), 2)).toThrow('ends within a field')
  expect(() => bytesFieldsOf(Buffer.from([0x08, 0x96]), 2)).toThrow('ends within a number')
})

test('failed inserts are repeated, and missing records count as failed calls', async () => {
  let puts = 0
  const records = new Map<string, Uint8Array>()
  const store: Store = {
    get: async (key) => records.get(key),
    put: async (key, value) => (++puts === 5 ? Promise.reject('busy') : records.set(key, value)),
    scan: async (start, limit, end) =>
      Math.min(limit, [...records.keys()].filter((key) => key >= start && key < end).length)
  }
  const operations = new Operations(store, { records: 1_000, valueBytes: 10, values: 'random' })
  const pace = { type: 'counted', callers: 8, calls: 1_000 } as const
  const load = await record(operations.mixed({ insert: 100 }, 'uniform'), pace)
  expect(load).toMatchObject({ calls: 999, failed: 1, firstError: 'busy' })
  await operations.repeatFailedInserts()
  expect([records.size, operations.writes]).toEqual([1_000, 1_000])
  const reads = operations.mixed({ read: 40, readLatest: 40, scan: 20 }, 'zipfian')
  expect(await record(reads, pace)).toMatchObject({ calls: 1_000, failed: 0 })
  records.clear()
  expect(await record(reads, pace)).toMatchObject({ calls: 0, failed: 1_000 })
})

test('a fixed rate does not wait for replies', async () => {
  const lastCall = Promise.withResolvers<void>()
  let calls = 0
  const call = (): Promise<void> => {
    if (++calls === 20) lastCall.resolve()
    return lastCall.promise
  }
  const recording = await record(call, { type: 'fixed', perSecond: 1_000, seconds: 0.02 })
  expect(recording.calls).toBe(20)
  expect(recording.ms.p999).toBeGreaterThan(18)
})

test('the rate of the last interval takes its length into account', () => {
  expect(ratesOverTime({ callsBySecond: [10, 30, 5], seconds: 2.5 }, 2)).toEqual([20, 10])
})

test('the table and the plot compare the median rates with the last subject', async () => {
  const peak = { offeredPerSecond: undefined }
  const samples: Rate[] = [
    { ...peak, workload: 'load', subject: 'KeyMesh', perSecond: 3_000 },
    { ...peak, workload: 'load', subject: 'etcd', perSecond: 2_000 },
    { ...peak, workload: 'warm-up', subject: 'etcd', perSecond: 1 },
    { workload: 'C-cold', subject: 'etcd', perSecond: 50, offeredPerSecond: 50 },
    { ...peak, workload: 'C-cold', subject: 'etcd', perSecond: 400 },
    { ...peak, workload: 'C-cold', subject: 'KeyMesh', perSecond: 900 },
    { ...peak, workload: 'C-cold', subject: 'KeyMesh', perSecond: 100 },
    { ...peak, workload: 'C-cold', subject: 'KeyMesh', perSecond: 90 }
  ]
  expect(ratesTable(samples).split('\n').slice(2)).toEqual([
    '| load | 3,000 | 2,000 | 1.50 |',
    '| C-cold | 100 | 400 | 0.25 |'
  ])
  const settings = { records: 1_000, values: 'json', valueBytes: 100, nodes: 3 } as const
  const svg = await plot({ settings, samples })
  expect(svg).toMatch(/^<svg .*>C: reads, cold<.*>100 \(0\.25×\)</s)
})

test('the plot has a panel for each run, and one for a new cluster', async () => {
  const runOf = (valueBytes: number, perSecond: number): Results => ({
    settings: { records: 1_000, values: 'random', valueBytes, nodes: 3 },
    samples: [
      { workload: 'load', subject: 'KeyMesh', perSecond, offeredPerSecond: undefined },
      { workload: 'load', subject: 'etcd 3.5', perSecond: 100, offeredPerSecond: undefined }
    ]
  })
  const rounds = [
    ...[10, 40, 900].map((perSecond) => ({ name: 'KeyMesh', api: AT_ONCE, perSecond })),
    { name: 'KeyMesh', api: AFTER_PAUSE, perSecond: 60 },
    { name: 'etcd', api: AT_ONCE, perSecond: 50 }
  ]
  const peers = { settings: { valueBytes: 100, firstSeconds: 10 }, new: rounds }
  const svg = await plot(runOf(1_000, 130), runOf(64_000, 70), peers)
  expect(svg.match(/(?<=>)\d+ \([\d.]+×\)(?=<)/g)?.join()).toBe(
    '130 (1.30×),70 (0.70×),40 (0.80×),60 (1.20×)'
  )
  expect(svg).toContain('>1,000 random values of 64,000 bytes on 3 nodes<')
  expect(svg).not.toContain('>etcd<')
  await expect(plot(runOf(1_000, 130), { ...peers, new: [] })).rejects.toThrow('no new etcd')
})

test.each([
  ['--workloads G', '--workloads accepts A, A-uniform'],
  ['--keys zipfian,uniform', '--keys: zipfian or uniform'],
  ['--records 999', '--records: at least 1000'],
  ['--values json --value-bytes 8', '--value-bytes: at least 32'],
  ['--subjects commit', 'only if --commit is given'],
  ['--commit no-such-commit', 'no commit no-such-commit']
])('%s is rejected', (args, message) => {
  expect(() => parseOptions(args.split(' '))).toThrow(message)
})
