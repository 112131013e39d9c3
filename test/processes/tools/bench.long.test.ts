import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import process from 'node:process'
import { fileURLToPath } from 'node:url'
import { expect, test } from 'vitest'
import type { Sample } from '../../../bench/compare/measure.ts'
import { comparisonTable } from '../../../bench/compare/report.ts'
import type { Results as FaultResults } from '../../../bench/faults/results.ts'
import { pairsTable } from '../../../bench/interference/report.ts'
import { sales } from '../../../bench/load/busy-keys.ts'
import { isTransaction } from '../../../bench/load/job.ts'
import type { Results } from '../../../bench/load/results.ts'
import { etcd } from '../../../bench/peers/etcd.ts'
import { ratiosTable } from '../../../bench/peers/tables.ts'
import { ROWS } from '../../../bench/survey/rows.ts'
import type { Sample as YcsbSample } from '../../../bench/ycsb/measure.ts'
import { Sandbox } from '../../../cluster/sandbox.ts'

// The benchmarks run, report and clean up. The tests use the shortest possible runs. Some
// need `etcd` in the PATH.

const RUN = fileURLToPath(new URL('../../../bench/load/run.ts', import.meta.url))
const FAULTS = fileURLToPath(new URL('../../../bench/faults/run.ts', import.meta.url))
const COMPARE = fileURLToPath(new URL('../../../bench/compare/run.ts', import.meta.url))
const HISTORY = fileURLToPath(new URL('../../../bench/history/run.ts', import.meta.url))
const INTERFERENCE = fileURLToPath(new URL('../../../bench/interference/run.ts', import.meta.url))
const LOAD_TEST = fileURLToPath(new URL('../../../bench/load-test/run.ts', import.meta.url))
const OVERLOAD = fileURLToPath(new URL('../../../bench/overload/run.ts', import.meta.url))
const PEERS = fileURLToPath(new URL('../../../bench/peers/run.ts', import.meta.url))
const STANDBY = fileURLToPath(new URL('../../../bench/standby/run.ts', import.meta.url))
const SURVEY = fileURLToPath(new URL('../../../bench/survey/run.ts', import.meta.url))
const YCSB = fileURLToPath(new URL('../../../bench/ycsb/run.ts', import.meta.url))

interface Run {
  readonly child: ReturnType<typeof spawn>
  readonly output: () => string
}

function run(...args: readonly string[]): Run {
  const quick = ['--quick', '--seconds', '0.3', '--warm-up', '0.1', '--keys', '300']
  return start(RUN, [...quick, '--partitions', '4', ...args])
}

function start(program: string, args: readonly string[], env = process.env): Run {
  const child = spawn(process.execPath, ['--no-warnings', program, ...args], { env })
  let text = ''
  child.stdout.on('data', (chunk) => {
    text += chunk
  })
  child.stderr.on('data', (chunk) => {
    text += chunk
  })
  return { child, output: () => text }
}

test('a run measures every load and cleans up', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'keymesh-bench-test-'))
  const file = join(directory, 'out.json')
  const dir = ['--dir', directory]
  const { child, output } = run('--only', 'client,http', '--in-flight', '4', '--json', file, ...dir)
  const [code] = await once(child, 'close')
  expect([code, output()]).toEqual([0, expect.stringContaining('written: ')])
  const results = JSON.parse(readFileSync(file, 'utf8')) as Results
  expect(results.figures.map(({ api, load }) => `${api} ${load}`)).toEqual([
    ...['client put', 'http put', 'client get', 'http get'],
    ...['client eventual', 'http eventual', 'client mix', 'http mix'],
    ...['client txn', 'http txn', 'client tagged', 'http tagged', 'client rmw', 'http rmw']
  ])
  expect(output()).toContain('Transactions beside single puts')
  for (const { load, refused, failed, perSecond, ms, logSyncs } of results.figures) {
    expect(failed).toEqual([])
    if (refused !== null) continue
    expect(perSecond.min).toBeGreaterThan(0)
    if (load === 'put' || isTransaction(load)) expect(logSyncs?.count).toBeGreaterThan(0)
    expect(ms.p50).toBeGreaterThan(0)
    expect(ms.p999).toBeGreaterThanOrEqual(ms.p50)
  }
  expect(readFileSync(join(directory, 'out.svg'), 'utf8')).toMatch(/^<svg [\s\S]*strong get/)
  expect(readdirSync(directory).sort()).toEqual(['out.json', 'out.svg'])
  rmSync(directory, { recursive: true })
})

test('an interrupted run stops its processes', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'keymesh-bench-test-'))
  const { child, output } = run('--only', 'http', '--dir', directory)
  await expect.poll(output, { timeout: 100_000 }).toContain('KeyMesh nodes are ready')
  const [sandbox] = readdirSync(directory)
  expect(existsSync(join(directory, sandbox ?? '', 'node-1'))).toBe(true)
  child.kill('SIGINT')
  const [code] = await once(child, 'close')
  expect(code).toBe(130)
  expect(readdirSync(directory)).toEqual([])
  rmSync(directory, { recursive: true })
})

test('invalid options are rejected with a one-line message', async () => {
  for (const [args, line] of [
    [['--only', 'disk'], /^--only accepts client, http, etcd; got disk\n$/],
    [['--loads', 'txn', '--keys', '1'], /^--keys: transactions need at least 2\n$/],
    [['--rounds', '0'], /^--rounds: a whole number from 1 to 100, not 0\n$/]
  ] as const) {
    const { child, output } = run(...args)
    const [code] = await once(child, 'close')
    expect([code, output()]).toEqual([2, expect.stringMatching(line)])
  }
})

test('a failover is timed for each partition the killed node led', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'keymesh-bench-test-'))
  const file = join(directory, 'out.json')
  const small = ['--quick', '--only', 'failover', '--kills', '1', '--partitions', '8']
  const { child, output } = start(FAULTS, [...small, '--dir', directory, '--json', file])
  const [code] = await once(child, 'close')
  expect([code, output()]).toEqual([0, expect.stringContaining('written:')])
  const { failover } = JSON.parse(readFileSync(file, 'utf8')) as FaultResults
  const [kill] = failover?.kills ?? []
  expect(kill?.ledPartitions).toBeGreaterThan(0)
  expect(kill?.ms.length).toBe(kill?.ledPartitions)
  expect(kill?.leadersBackMs).toBeGreaterThan(0)
  expect(readdirSync(directory)).toEqual(['out.json'])
  rmSync(directory, { recursive: true })
})

test('a frozen leader and a silent link are timed', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'keymesh-bench-test-'))
  const file = join(directory, 'out.json')
  const small = ['--only', 'frozen,silent-link', '--kills', '1', '--partitions', '8']
  const { child, output } = start(FAULTS, [...small, '--dir', directory, '--json', file])
  const [code] = await once(child, 'close')
  expect([code, output()]).toEqual([0, expect.stringContaining('written:')])
  const { frozen, silentLink } = JSON.parse(readFileSync(file, 'utf8')) as FaultResults
  // A quicker reply would mean that the fault has missed the put.
  expect(Math.min(frozen?.worstMs ?? 0, silentLink?.worstMs ?? 0)).toBeGreaterThan(500)
  rmSync(directory, { recursive: true })
})

test('builds are compared round by round', () => {
  const fixed = { api: 'client', load: 'put', calls: 1, p99Ms: 1, clientMicros: 10 } as const
  const rounds = (name: string, rates: readonly number[]): Sample[] =>
    rates.map((perSecond) => ({ ...fixed, name, perSecond, nodesMicros: Number.NaN }))
  const samples = [...rounds('old', [100, 400, 200]), ...rounds('current', [200, 600, 100])]
  expect(comparisonTable(samples, 'old').split('\n').slice(2)).toEqual([
    '| put, client | old | 200 (100-400) | - | 10 (10-10) |',
    '|  | current | 200 (100-600) | - | 10 (10-10) |',
    '|  | ratio | 1.50 (0.50-2.00) | - | 1.00 (1.00-1.00) |'
  ])
})

test('a comparison with an unknown commit is rejected', async () => {
  const { child, output } = start(COMPARE, ['no-such-commit'])
  const [code] = await once(child, 'close')
  expect([code, output()]).toEqual([2, expect.stringMatching(/^no commit no-such-commit /)])
})

test('a peer that is not installed is named and left out', async () => {
  const small = '--warm-puts 30 --rounds 1 --seconds 0.1 --keys 50 --partitions 2 --in-flight 4'
  const env = { ...process.env, BENCH_NATS: 'no-such-program' }
  const { child, output } = start(
    PEERS,
    ['--only', 'keymesh,nats', '--parts', 'warm', ...small.split(' ')],
    env
  )
  const [code] = await once(child, 'close')
  expect([code, output()]).toEqual([0, expect.stringContaining('apt-get install nats-server')])
  expect(output()).toMatch(/\| KeyMesh \| client \| yes .*\n\| KeyMesh \| HTTP \| yes .*\n\n/)
})

test.each(['keymesh', 'etcd'])('the comparison measures busy keys on %s', async (name) => {
  await using sandbox = new Sandbox()
  const file = join(sandbox.directory, 'out.json')
  const small = '--warm-puts 30 --rounds 1 --seconds 0.3 --keys 50 --partitions 4 --in-flight 4'
  const args = `--only ${name} --parts warm ${small} --json`.split(' ')
  const { child, output } = start(PEERS, [...args, file])
  const [code] = await once(child, 'close')
  expect(code, output()).toBe(0)
  const { warm } = JSON.parse(readFileSync(file, 'utf8')) as { warm: Sample[] }
  const contended = warm.filter(({ retries }) => typeof retries === 'number')
  expect(contended.map(({ load }) => load)).toEqual(['rmw', 'counter', 'counters', 'zipfian'])
  for (const { p99Ms, retries } of contended) {
    expect(p99Ms).toBeGreaterThan(0)
    if (name === 'etcd') expect(retries).toBeGreaterThan(0)
  }
})

test('the comparison has p99 and retries beside each rate', () => {
  const common = { load: 'counter', calls: 1, nodesMicros: 7, clientMicros: 8 } as const
  const ours = { ...common, name: 'KeyMesh', api: 'client', perSecond: 200, p99Ms: 20 }
  const theirs = { ...common, name: 'etcd', api: '`etcd3`', perSecond: 100, p99Ms: 300, retries: 4 }
  expect(ratiosTable([ours, theirs]).split('\n')[2]).toBe(
    '| transactions with one counter | 200 (200-200) | 20.0 | - | 7 + 8 | ' +
      'etcd | 100 (100-100) | 300 | 4.00 | 7 + 8 | 2.00 (2.00-2.00) |'
  )
})

test('the compare-and-swap loop of etcd loses no increment, and counts its attempts', async () => {
  await using sandbox = new Sandbox()
  const client = await etcd.connect((await etcd.start(sandbox, 1)).ports)
  const all = Array.from({ length: 8 }, sales('counter', { prefix: '', keys: 1 }))
  await Promise.all(all.map((one) => client.transactions?.sell(one, Buffer.from('x'))))
  const keys = ['total', ...all.map(({ order }) => order ?? '')]
  expect((await Promise.all(keys.map(client.get))).join('')).toBe('8xxxxxxxx')
  const { started = 0, aborted = 0 } = client.transactions?.attempts ?? {}
  expect([started - aborted, aborted > 0]).toEqual([8, true])
})

test('a pair is marked if it keeps less than half of what its added work explains', () => {
  const fixed = { round: 1, failed: [] }
  const table = pairsTable([
    { ...fixed, main: 'put', beside: undefined, perSecond: 1_000 },
    { ...fixed, main: 'large', beside: undefined, perSecond: 25 },
    { ...fixed, main: 'lock', beside: undefined, perSecond: 500 },
    { ...fixed, main: 'put', beside: 'large', perSecond: 200 },
    { ...fixed, main: 'put', beside: 'lock', perSecond: 400 }
  ])
  expect(table.split('\n').slice(2)).toEqual([
    '| put | large | 1,000 | 200 | 5.00 | 5.00 | 1.00 |',
    '| put | lock | 1,000 | 400 | 2.50 | 1.20 | **0.48** collapses |'
  ])
})

test('the interference benchmark measures the chosen pairs', async () => {
  const small = '--nodes 3 --quick --seconds 0.3 --warm-seconds 0.1 --keys 200 --partitions 4'
  const { child, output } = start(INTERFERENCE, `${small} --in-flight 4 --loads put`.split(' '))
  const [code] = await once(child, 'close')
  expect(code, output()).toBe(0)
  const added = output().match(/(?<=^\| put \| )\w+(?= \| [1-9])/gm)
  expect(added).toEqual(['increment', 'batch', 'refused', 'callback', 'scan', 'lock', 'large'])
})

test('the overload benchmark measures each load', async () => {
  const small = '--nodes 1 --seconds 0.2 --ramp-seconds 0.1 --warm-seconds 0.1 --burst 100'
  const { child, output } = start(OVERLOAD, `${small} --connections 20 --partitions 4`.split(' '))
  const [code] = await once(child, 'close')
  expect(code, output()).toBe(0)
  expect(output().match(/^\| (put|callback|http) \|/gm)).toHaveLength(2 + 7)
})

test('the survey measures all its rows', async () => {
  const { child, output } = start(SURVEY, '--small-keys 0 --keys 100 --calls 1'.split(' '))
  const [code] = await once(child, 'close')
  expect(code, output()).toBe(0)
  expect(output().match(/^\| (client|http|keymesh) .* \| \d/gm)).toHaveLength(1 + ROWS.length)
}, 240_000)

test('the history benchmark measures each of its parts', async () => {
  const load = '--nodes 3 --warm-puts 60 --rounds 1 --seconds 0.5 --keys 50 --in-flight 4'
  const args = `${load} --partitions 4`
  const { child, output } = start(HISTORY, args.split(' '))
  const [code] = await once(child, 'close')
  const figures = /calls with history.*delay of the feed/s
  expect([code, output()]).toEqual([0, expect.stringMatching(figures)])
})

test('the standby benchmark measures an archive and two standbys', async () => {
  const sizes = '--nodes 1 --large-nodes 1 --partitions 2 --keys 200 --backlog 500 --in-flight 4'
  const { child, output } = start(STANDBY, `${sizes} --seconds 1 --idle-seconds 1`.split(' '))
  const [code] = await once(child, 'close')
  const figures = /measured.*archive: highest lag.*catching up.*promote.*p99 lag.*switch/s
  expect([code, output()]).toEqual([0, expect.stringMatching(figures)])
}, 240_000)

test('the load test measures a cluster at once, after a pause and after a load', async () => {
  const { child, output } = start(LOAD_TEST, ['--rounds', '1', '--seconds', '2'])
  const [code] = await once(child, 'close')
  expect(code, output()).toBe(0)
  const phases = output().match(/(?<=^\| ).*(?= \| KeyMesh \| [1-9])/gm)
  expect(phases).toEqual(['at once', 'after 4 idle seconds', 'after 6 s of load'])
}, 240_000)

test('the YCSB benchmark measures warm and cold workloads, and profiles the nodes', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'keymesh-bench-test-'))
  const file = join(directory, 'out.json')
  const small =
    '--subjects keymesh --nodes 1 --records 1000 --seconds 0.3 --workloads E,A-cold,A-loaded'
  const paths = ['--dir', directory, '--json', file, '--profile', join(directory, 'profiles')]
  const { child, output } = start(YCSB, [...small.split(' '), ...paths])
  const [code] = await once(child, 'close')
  expect(code, output()).toBe(0)
  expect(output()).toContain('cached key p50')
  const { samples } = JSON.parse(readFileSync(file, 'utf8')) as { samples: YcsbSample[] }
  const workloads = samples.map(({ workload }) => workload)
  expect(workloads).toEqual([
    'load',
    'A-loaded',
    'warm-up',
    'warm-up',
    'E',
    'E',
    'A-cold',
    'A-cold'
  ])
  expect(samples[0]).toMatchObject({ calls: 1_000, writes: 1_000 })
  for (const { perSecond } of samples) expect(perSecond).toBeGreaterThan(0)
  expect(readdirSync(join(directory, 'profiles'))).toContain('KeyMesh-E-node-1.cpuprofile')
  expect(readdirSync(directory).sort()).toEqual(['out.json', 'profiles'])
  rmSync(directory, { recursive: true })
})
