import { randomBytes } from 'node:crypto'
import { readdir } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as wait } from 'node:timers/promises'
import type { KeyMesh } from 'keymesh'
import { UserError } from '../../cluster/arguments.ts'
import type { ProcessCluster } from '../../cluster/process-cluster.ts'
import { runInSandbox, type Sandbox } from '../../cluster/sandbox.ts'
import { CURSOR_KEY, decodeCursor } from '../../src/base/protocol/backup/standby.ts'
import { measure, RAMP_MS, type Target } from '../compare/measure.ts'
import type { Job, Outcome, Settings } from '../load/job.ts'
import { CLIENT } from '../load/subjects.ts'
import { whole } from '../rig/figures.ts'
import { PARTITIONS_FLAG, readNumberFlags, secondsFlag } from '../rig/flags.ts'
import { Generator } from '../rig/generator.ts'
import { fillKeys, openClient, startKeyMesh } from '../rig/keymesh.ts'
import { type Measurement, measurementRow, measurementTable } from '../rig/measurements.ts'
import { Command } from './command.ts'
import { type Link, openLink } from './link.ts'
import { type Copy, lagsDuring, pauseDuring, reach } from './observers.ts'

// `npm run bench -- standby`: an archive and two standbys follow one source, one after another.

const VALUE_BYTES = 100

const flags = readNumberFlags('standby', {
  nodes: { default: 3, about: 'nodes of the source, and of the standby that is switched to' },
  'large-nodes': { default: 6, min: 0, about: 'nodes of the standby that is promoted; 0 omits it' },
  partitions: PARTITIONS_FLAG,
  keys: { default: 100_000, about: 'keys that the load overwrites' },
  backlog: { default: 300_000, about: 'puts of different keys that a copier catches up on' },
  'in-flight': { default: 256, about: 'concurrent puts of the load' },
  'round-trip': { default: 80, min: 0, about: 'milliseconds between a copier and the source' },
  mbit: { default: 1_000, about: 'Mbit/s in each direction of each of its connections' },
  seconds: secondsFlag(20),
  'idle-seconds': { default: 12, min: 0, about: 'time without writes; 0 omits the archive' }
})

interface Source {
  readonly sandbox: Sandbox
  readonly cluster: ProcessCluster
  readonly kv: KeyMesh<Uint8Array>
  readonly link: Link
  readonly load: Target
  /** Puts per second, with history and without a copier. */
  readonly peak: number
}

interface Standby {
  readonly name: string
  readonly cluster: ProcessCluster
  readonly kv: KeyMesh<Uint8Array>
  /** Starts `keymesh standby ARGS --from SOURCE`. */
  start(...args: readonly string[]): Command
  /** Starts a copier, and waits until it has all earlier writes. */
  follow(): Promise<Copy>
  stop(): Promise<void>
}

const PUTS = {
  load: 'put',
  inFlight: flags['in-flight'],
  rampMs: RAMP_MS,
  seconds: flags.seconds
} as const

async function run(sandbox: Sandbox): Promise<number> {
  const source = await startSource(sandbox)
  console.log(`peak: ${whole(source.peak)} puts per second`)
  const measurements: Measurement[] = []
  for await (const measurement of measureAll(source)) {
    console.error(measurementRow(measurement).join(', '))
    measurements.push(measurement)
  }
  await source.kv.close()
  if (!source.link.isUsed()) throw new UserError('the copiers have bypassed the slow link')
  console.log(measurementTable(measurements))
  return 0
}

async function* measureAll(source: Source): AsyncGenerator<Measurement> {
  if (flags['idle-seconds'] > 0) yield* measureArchive(source)
  if (flags['large-nodes'] > 0) {
    const large = await startStandby(source, 'large', flags['large-nodes'])
    yield* measureCatchUp(source, large)
    const startedAt = performance.now()
    await large.cluster.run('standby', 'promote', '--yes')
    yield { what: 'promote: the whole command', value: performance.now() - startedAt, unit: 'ms' }
    await large.stop()
  }
  const standby = await startStandby(source, 'standby', flags.nodes)
  yield* measureCatchUp(source, standby)
  const copy = await standby.follow()
  await measure(source.load, { ...PUTS, seconds: flags.seconds / 4, perSecond: source.peak / 2 })
  await reach(copy, Date.now())
  const lags = yield* measureLags(source, standby.name, copy)
  yield {
    what: `${standby.name}: p99 lag (median ${whole(lags.at(0.5))})`,
    value: lags.at(0.99),
    unit: 'ms'
  }
  const switchRoles = () => standby.start('switch', '--yes').succeeded()
  const pauseMs = await pauseDuring(source.kv, standby.kv, switchRoles)
  yield { what: 'switch: time without writes', value: pauseMs, unit: 'ms' }
  await copy.copier.succeeded()
  await standby.stop()
}

async function* measureLags({ load, peak }: Source, name: string, copy: Copy) {
  let rate = 0
  const lags = await lagsDuring(copy, async () => {
    rate = (await measure(load, { ...PUTS, perSecond: peak / 2 })).perSecond
  })
  yield { what: `${name}: load of ${whole(rate)}/s`, value: (100 * rate) / peak, unit: '% of peak' }
  return lags
}

async function* measureArchive(source: Source): AsyncGenerator<Measurement> {
  const { sandbox, cluster, link } = source
  const directory = join(sandbox.directory, 'archive')
  const copier = new Command(sandbox, cluster, ['backup', '--follow', '--json', directory], link)
  let archivedAt = 0
  copier.lines.on('line', (line) => {
    const { type, time } = JSON.parse(line)
    if (type === 'archived') archivedAt = Date.parse(time)
  })
  const copy = { copier, time: () => Promise.resolve(archivedAt) }
  await reach(copy, 1)
  // The full backup may have taken long.
  await reach(copy, Date.now())
  const lags = yield* measureLags(source, 'archive', copy)
  yield { what: 'archive: highest lag', value: lags.at(1), unit: 'ms' }
  await reach(copy, Date.now())
  const countFiles = async () => (await readdir(directory, { recursive: true })).length
  const files = await countFiles()
  await wait(1_000 * flags['idle-seconds'])
  yield { what: 'archive: added while idle', value: (await countFiles()) - files, unit: 'files' }
  yield { what: 'archive: memory of the copier', value: await copier.stop(), unit: 'MiB' }
}

/** The keys differ, because a step has only the last record of each. */
async function* measureCatchUp(
  { kv, peak }: Source,
  standby: Standby
): AsyncGenerator<Measurement> {
  const { name } = standby
  const first = await standby.follow()
  yield { what: `${name}: memory of the first copy`, value: await first.copier.stop(), unit: 'MiB' }
  const keys = Array.from({ length: flags.backlog }, (_, i) => `backlog/${i}`)
  await fillKeys(kv, keys, randomBytes(VALUE_BYTES))
  const startedAt = performance.now()
  const { copier } = await standby.follow()
  const rate = (1_000 * keys.length) / (performance.now() - startedAt)
  yield { what: `${name}: catching up at ${whole(rate)}/s`, value: rate / peak, unit: 'x peak' }
  yield { what: `${name}: memory while catching up`, value: await copier.stop(), unit: 'MiB' }
  await standby.start('verify').succeeded()
}

async function startSource(sandbox: Sandbox): Promise<Source> {
  const { nodes, partitions, keys } = flags
  const cluster = await startKeyMesh(sandbox, nodes, partitions, { name: 'source' })
  const { seeds, pids } = cluster
  await cluster.run('cluster', 'set', 'history', '24h')
  const settings: Settings = {
    api: 'keymesh',
    targets: seeds,
    keys,
    valueBytes: VALUE_BYTES,
    partitions
  }
  const generator = await Generator.start<Job, Outcome>(sandbox, CLIENT, settings)
  const load = { name: 'source', api: 'client', generator, pids }
  const { perSecond: peak } = await measure(load, { ...PUTS, rampMs: 1_000 * flags.seconds })
  const link = await openLink(cluster, {
    roundTripMs: flags['round-trip'],
    mbitPerSecond: flags.mbit
  })
  return { sandbox, cluster, kv: await openClient(seeds), link, load, peak }
}

async function startStandby(source: Source, folder: string, nodes: number): Promise<Standby> {
  const { sandbox, link } = source
  const cluster = await startKeyMesh(sandbox, nodes, flags.partitions, { name: folder })
  const kv = await openClient(cluster.seeds)
  const from = source.cluster.seeds.flatMap((seed) => ['--from', seed])
  const start = (...args: readonly string[]) =>
    new Command(sandbox, cluster, ['standby', ...args, ...from], link)
  const time = async () =>
    decodeCursor(await kv.get(CURSOR_KEY, { consistency: 'eventual' }))?.time ?? 0
  return {
    name: `standby of ${nodes}`,
    cluster,
    kv,
    start,
    async follow() {
      const copy = { copier: start('follow'), time }
      await reach(copy, Date.now())
      return copy
    },
    async stop() {
      await kv.close()
      await cluster.stop()
    }
  }
}

await runInSandbox(run, flags.dir)
