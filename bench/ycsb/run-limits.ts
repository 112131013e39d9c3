import { join } from 'node:path'
import { usedBytes } from '../../cluster/disk-usage.ts'
import type { ProcessCluster } from '../../cluster/process-cluster.ts'
import { runInSandbox, type Sandbox } from '../../cluster/sandbox.ts'
import { sum } from '../../src/base/platform/sum.ts'
import { privateBytes } from '../rig/cpu.ts'
import { digits, whole } from '../rig/figures.ts'
import { PARTITIONS_FLAG, readNumberFlags, secondsFlag } from '../rig/flags.ts'
import { CURRENT_BUILD, startRestartable } from '../rig/keymesh.ts'
import { machineLine, machineOf } from '../rig/machine.ts'
import { type Measurement, measurementTable } from '../rig/measurements.ts'
import { memoryLimitedLauncher } from '../rig/memory-cgroup.ts'
import { keyAt } from './keys.ts'
import { measure, type Sample, type Turn, type Written } from './measure.ts'
import type { Pace } from './recorder.ts'
import { sampleLines } from './report.ts'
import { nodesOf, type Subject, startGenerator } from './subjects.ts'
import type { Mix } from './workloads.ts'

// `npm run bench -- ycsb:limits`: the costs of much data on one node, which hold on any machine.

const VALUE_BYTES = 1_000
const READERS = 64
const WRITERS = 512
const SAMPLE_MS = 500
const MIB = 2 ** 20

const flags = readNumberFlags('ycsb:limits', {
  records: { default: 5_000_000, about: 'records of 1,000 bytes', min: 1_000 },
  overwrites: { default: 3, about: 'how often every record is overwritten' },
  seconds: { ...secondsFlag(10), min: 1 },
  'memory-mib': { default: 0, about: "the node's memory limit (needs root), or 0 for none", min: 0 }
})
const { records, overwrites, seconds, 'memory-mib': memoryMibMax } = flags
const EACH_RECORD: Pace = { type: 'counted', callers: WRITERS, calls: records }

/** One node, and the peaks of its memory and its state during all loads. */
class MeasuredNode {
  readonly peak = { memoryMib: 0, stateRatio: 0 }
  failed = 0
  readonly #cluster: ProcessCluster
  readonly #generator: Subject['generator']

  constructor(cluster: ProcessCluster, generator: Subject['generator']) {
    this.#cluster = cluster
    this.#generator = generator
  }

  async run(workload: Turn['workload'], mix: Mix, pace: Pace): Promise<Sample> {
    const nodes = nodesOf(this.#cluster, 'log')
    const subject = { name: 'KeyMesh', nodes, replicas: 1, generator: this.#generator }
    // Pages that this process reads would stay cached outside the node's limit.
    const followsLoad = memoryMibMax > 0
    const turn = { workload, job: { mix, keys: 'uniform', pace }, followsLoad } as const
    const sampler = setInterval(() => this.#sample(), SAMPLE_MS)
    const options = { seconds, valueBytes: VALUE_BYTES }
    const sample = await measure(subject, [], turn, options).finally(() => clearInterval(sampler))
    const { memoryMib, stateRatio } = this.peak
    console.log(sampleLines(sample))
    console.log(`  peaks so far: ${whole(memoryMib)} MiB, state ${digits(stateRatio)} times`)
    this.failed += sample.failed
    return sample
  }

  /** The rate of reads `seconds` after the node is ready, as a percentage of `perSecond`. */
  async percentAfterRestart(signal: NodeJS.Signals, perSecond: number): Promise<number> {
    await this.#cluster.kill(0, signal)
    await this.#cluster.restart(0)
    const pace = { type: 'timed', callers: READERS, seconds: 3 * seconds } as const
    const job = { mix: { read: 100 }, keys: 'uniform', pace } as const
    const { callsBySecond, failed } = await this.#generator.run(job)
    console.log(`reads in each second after ${signal}: ${callsBySecond.join(' ')}`)
    this.failed += failed
    const around = callsBySecond.slice(Math.floor(0.8 * seconds), Math.ceil(1.2 * seconds))
    return (100 * sum(around)) / around.length / perSecond
  }

  #sample(): void {
    const { peak } = this
    const stateBytes = usedBytes(join(this.#cluster.directoryOf(0), 'state'))
    const liveBytes = records * (keyAt(0).length + VALUE_BYTES)
    peak.memoryMib = Math.max(peak.memoryMib, sum(this.#cluster.pids.map(privateBytes)) / MIB)
    peak.stateRatio = Math.max(peak.stateRatio, stateBytes / liveBytes)
  }
}

/** Each count is an upper bound. */
const least = (written: Written | undefined): number =>
  written === undefined ? Number.NaN : Math.min(written.machine, written.charged)

async function measurementsOf(node: MeasuredNode): Promise<Measurement[]> {
  const load = await node.run('load', { insert: 100 }, EACH_RECORD)
  const perByte: number[] = []
  for (let round = 0; round < overwrites; round++) {
    const updates = await node.run('updates', { updateNext: 100 }, EACH_RECORD)
    perByte.push(least(updates.writtenPerByte))
  }
  const pace = { type: 'timed', callers: READERS, seconds: 2 * seconds } as const
  const reads = await node.run('C-uniform', { read: 100 }, pace)
  const stopped = await node.percentAfterRestart('SIGTERM', reads.perSecond)
  const killed = await node.percentAfterRestart('SIGKILL', reads.perSecond)
  return [
    { what: 'written in the load', value: least(load.writtenPerByte), unit: 'bytes per byte' },
    { what: 'written under updates', value: Math.max(...perByte), unit: 'bytes per byte' },
    { what: 'written during reads', value: least(reads.writtenPerSecond) / 1e6, unit: 'MB/s' },
    { what: 'state on disk', value: node.peak.stateRatio, unit: 'times the data' },
    { what: 'memory', value: node.peak.memoryMib, unit: 'MiB' },
    { what: `rate ${seconds} s after a restart`, value: stopped, unit: '%' },
    { what: `rate ${seconds} s after a crash`, value: killed, unit: '%' },
    { what: 'failed calls', value: node.failed, unit: 'calls' }
  ]
}

async function run(sandbox: Sandbox): Promise<number> {
  console.log(machineLine(await machineOf(sandbox.directory)))
  const launcher = memoryMibMax > 0 ? memoryLimitedLauncher(memoryMibMax) : []
  const shape = { nodes: 1, partitions: PARTITIONS_FLAG.default, launcher }
  const cluster = await startRestartable(sandbox, 'KeyMesh', shape)
  const endpoint = { type: 'keymesh', seeds: cluster.seeds, client: CURRENT_BUILD.client } as const
  const data = { records, valueBytes: VALUE_BYTES, values: 'random' } as const
  const generator = await startGenerator(sandbox, endpoint, data)
  const node = new MeasuredNode(cluster, generator)
  console.log(measurementTable(await measurementsOf(node)))
  return node.failed === 0 ? 0 : 1
}

await runInSandbox(run, flags.dir)
