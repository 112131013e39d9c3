import { describe, expect, test } from 'vitest'
import { metricTotal } from '../../../bench/growth/cluster-state.ts'
import { ScaledClock } from '../../../bench/growth/emulation/scaled-clock.ts'
import { Throttle } from '../../../bench/growth/emulation/throttle.ts'
import { allowedCores } from '../../../bench/growth/local-cluster.ts'
import { p99Of, type Sample } from '../../../bench/growth/measure.ts'
import { parseOptions } from '../../../bench/growth/options.ts'
import { plot } from '../../../bench/growth/plot.ts'
import { growthTable, warningsOf } from '../../../bench/growth/report.ts'
import { cycle, LOADS, pairsByCaller } from '../../../bench/growth/workload.ts'
import { sales, zipfianPairs } from '../../../bench/load/busy-keys.ts'
import { isBusyKeyLoad, keysOf } from '../../../bench/load/job.ts'
import { Window } from '../../../bench/load/window.ts'
import { Latencies } from '../../../bench/rig/latencies.ts'
import { realTimers } from '../../../src/base/platform/system.ts'

test('a scaled clock slows down, stops and resumes without a jump', () => {
  const clock = new ScaledClock()
  clock.setRate(0.1, 100)
  expect([clock.at(100), clock.at(200)]).toEqual([100, 110])
  clock.setRate(0, 200)
  expect(clock.at(5_000)).toBe(110)
  clock.setRate(0.5, 5_000)
  expect(clock.at(5_010)).toBe(115)
})

describe('a thread that is ten times slower', () => {
  /** The real time that 100 turns take, if the thread always wakes up `lateMs` late. */
  function elapsedMs({ cpuMs = 1, idleMs = 0, lateMs = 0 }): number {
    const times = { now: 0, cpu: 0, idle: 0 }
    const block = (ms: number): void => {
      times.now += ms + lateMs
    }
    const throttle = new Throttle({ times: () => ({ ...times }), block }, 10)
    for (let turn = 0; turn < 100; turn++) {
      times.now += idleMs + cpuMs
      times.cpu += cpuMs
      times.idle += idleMs
      throttle.wait()
    }
    return times.now
  }

  test('takes ten times its CPU time, also in very short turns', () => {
    expect(elapsedMs({})).toBe(1_000)
    expect(elapsedMs({ cpuMs: 0.01 })).toBeCloseTo(10, 0)
  })

  test('cannot use idle time for later work', () => {
    expect(elapsedMs({ idleMs: 20 })).toBe(3_000)
  })

  test('makes up for short delays only', () => {
    expect(elapsedMs({ lateMs: 2 })).toBe(1_002)
    expect(elapsedMs({ lateMs: 15 })).toBe(2_005)
  })
})

const SEPARATE = LOADS.filter((load) => !isBusyKeyLoad(load))

test.each(SEPARATE)('the callers of %s have separate keys under the prefix', (load) => {
  const keys = pairsByCaller({ prefix: 'own/', keys: 100 }, load, 7).flat(2)
  expect([keys.length, new Set(keys).size]).toEqual([98, 98])
  const pattern = load === 'tagged' ? /^own\/\{\d+\}\/[ab]$/ : /^own\/\d+\/[ab]$/
  for (const key of keys) expect(key).toMatch(pattern)
})

describe('the loads with busy keys', () => {
  const space = { prefix: 'own/', keys: 50 }

  test('counter has a new order each time, also in the next job', () => {
    const all = [1, 2].flatMap(() => Array.from({ length: 5 }, sales('counter', space)))
    expect(new Set(all.map(({ order }) => order)).size).toBe(10)
    for (const { order, increments } of all) {
      expect(order).toMatch(/^own\/order\//)
      expect(increments).toEqual([{ increment: 'own/total', by: 1 }])
    }
  })

  test('counters uses all balances, one total and three stocks', () => {
    const all = Array.from({ length: 1_000 }, sales('counters', space))
    const keysAt = (i: number) => new Set(all.map(({ increments }) => increments[i]?.increment))
    expect([0, 1, 2].map((i) => keysAt(i).size)).toEqual([50, 1, 3])
  })

  test('zipfian draws two different keys, the first ones most often', () => {
    const keys = keysOf(1_000)
    const pairs = Array.from({ length: 10_000 }, zipfianPairs(keys))
    expect(pairs.filter(([first, second]) => first === second)).toEqual([])
    const shareOf = (rank: number) => pairs.filter(([key]) => key === keys[rank]).length / 10_000
    expect([shareOf(0), shareOf(1)]).toEqual([
      expect.closeTo(0.13, 1.5),
      expect.closeTo(0.065, 1.5)
    ])
    expect(() => zipfianPairs(['only'])).toThrow('needs two keys')
  })
})

test('p99 is in emulated time, also if autocannon has measured it', () => {
  const latencies = new Latencies()
  latencies.record(2)
  const outcome = { latencies: latencies.encoded() }
  expect(p99Of(outcome, { api: 'client', load: 'txn' }, 10)).toBe(2)
  expect(p99Of(outcome, { api: 'http', load: 'counter' }, 10)).toBe(2)
  expect(p99Of(outcome, { api: 'http', load: 'txn' }, 10)).toBe(0.2)
})

test('each caller cycles through its own items', () => {
  expect([0, 1, 0, 0, 1].map(cycle([[...'ab'], [...'xy']])).join('')).toBe('axbay')
})

test('an aligned measurement lasts from one batch of calls to another', async () => {
  const window = new Window()
  const job = { load: 'put', inFlight: 3, pids: [], firstNode: 0, rampMs: 0, seconds: 0 } as const
  const outcome = window.measure({ ...job, isAligned: true })
  // This timer starts a turn after that of the window, so it fires later.
  for (const calls of [2, 3]) {
    for (let i = 0; i < calls; i++) window.succeeded(1)
    await new Promise<void>((resolve) => realTimers.soon(() => realTimers.after(0, resolve)))
  }
  expect((await outcome).operations).toBe(3)
})

test('a metric is summed over its labels, and must exist', () => {
  const text = '# TYPE a counter\na{x="1"} 2\na{x="2"} 3\na_b 7\n# TYPE c counter\n'
  expect([metricTotal(text, 'a'), metricTotal(text, 'c')]).toEqual([5, 0])
  expect(() => metricTotal(text, 'd')).toThrow('no metric d')
})

test('allowed cores are read from ranges', () => {
  expect(allowedCores('Cpus_allowed:\t9c\nCpus_allowed_list:\t2-4,7\n')).toEqual([2, 3, 4, 7])
})

describe('the report', () => {
  const THREE: Sample = {
    ...({
      kind: 'emulated',
      oneEntry: 100,
      api: 'client',
      load: 'txn',
      nodes: 3,
      logs: 1,
      failed: []
    } as const),
    callers: 10,
    calls: 100,
    perSecond: 100,
    p99Ms: 20,
    started: 100,
    recovered: 0,
    aborted: 0,
    residentBytes: [2 ** 20],
    nodesMicros: 50,
    machineBusy: 0.3,
    generatorBusy: 0.1
  }

  test('compares sizes round by round', () => {
    const six = { ...THREE, nodes: 6, logs: 2, oneEntry: 40 }
    const samples = [
      THREE,
      { ...six, perSecond: 200, recovered: 4 },
      { ...six, perSecond: 400, p99Ms: 40, aborted: 40, residentBytes: [2 ** 20, 2 ** 22] },
      { ...THREE, perSecond: 400 }
    ]
    expect(growthTable(samples).split('\n').slice(2)).toEqual([
      '| txn, client | 3 emulated | 1 | 250 (100-400) | 1 | 20.0 | 0.00 | ' +
        '0.00% | 0.00% | 50 | 1 | 0% |',
      '| txn, client | 6 emulated | 2 | 300 (200-400) | 1.50 (1.00-2.00) | ' +
        '30.0 | 0.25 | 2.00% | 20.00% | 50 | 4 | 50% |'
    ])
  })

  test('keeps a variant apart from the cluster of the same size', async () => {
    const samples = [THREE, { ...THREE, variant: 'logs=3', perSecond: 50 }]
    expect(growthTable(samples)).toMatch(/\| 3 emulated \(logs=3\) \| 1 \| 50[^|]*\| 0.50/)
    const svg = await plot({ samples })
    expect(svg).toContain('on emulated machines')
    expect(svg).toContain('nodes: 3; median: 50; series: logs=3')
  })

  test('does not plot a real cluster as emulated', async () => {
    const samples = [{ ...THREE, kind: 'external' } as const]
    await expect(plot({ samples })).rejects.toThrow('no put, get or txn')
  })

  test.each([
    [{ machineBusy: 0.8 }, 'competed for the cores'],
    [{ generatorBusy: 0.9 }, 'may have limited the rate'],
    [{ calls: 20 }, 'raise --seconds'],
    [{ failed: [{ code: '429', count: 2, example: '' }] }, '2 calls failed with 429']
  ])('warns about %j', (change, text) => {
    const warnings = warningsOf([THREE, { ...THREE, nodes: 6, ...change }])
    expect(warnings).toEqual([expect.stringMatching(`${text}.*txn, client, 6 emulated`)])
  })
})

test('further clusters have only their own settings and commit', () => {
  const args = '--nodes 3 --set logs=2 --also 4:logs=4 --also 3:commit=HEAD'
  expect(parseOptions(args.split(' '))?.mode).toMatchObject({
    clusters: [
      { nodes: 3, commit: undefined, settings: ['logs=2'] },
      { nodes: 4, commit: undefined, settings: ['logs=4'], variant: 'logs=4' },
      { nodes: 3, commit: expect.stringMatching(/^[\da-f]+$/), settings: [] }
    ]
  })
})

test.each([
  ['--also 4', 'SIZES:NAME=VALUE'],
  ['--also 3,4:logs=3 --also 4:logs=3', 'repeats a cluster'],
  ['--also 3:commit=a:commit=b', 'more than one commit'],
  ['--check --also 1:logs=3', 'cannot be used with --check'],
  ['--seeds a:1 --urls http://a:2,http://a:2/', 'repeats a node'],
  ['--seeds a:1 --urls http://a:2 --token-file no-such-file', 'there is no file'],
  ['--nodes 3,3', 'repeats a size'],
  ['--check --nodes 1,3', 'needs one size'],
  ['--in-flight 2000', 'need at least 8000'],
  ['--set logs', 'NAME=VALUE'],
  ['--commit no-such-commit', 'no commit'],
  ['--token-file token', 'needs --seeds'],
  ['--seeds a:1', 'needs --urls'],
  ['--seeds a:1 --urls a:2', 'http://HOST:PORT'],
  ['--seeds a:1 --urls https://a:2', 'rmw, counter, counters, zipfian cannot run over HTTPS'],
  ['--seeds a:1 --urls http://a:2 --set logs=3', 'cannot be used with --seeds']
])('the options %s are rejected', (args, message) => {
  expect(() => parseOptions(args.split(' '))).toThrow(message)
})
