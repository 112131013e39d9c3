import { usedBytes } from '../../cluster/disk-usage.ts'
import {
  cpuMicros,
  machineWrittenBytes,
  privateBytes,
  readBytes,
  total,
  writtenBytes
} from '../rig/cpu.ts'
import { rounded } from '../rig/figures.ts'
import { settle } from '../rig/settle.ts'
import { type Evicted, startEviction } from './eviction.ts'
import type { Job, Outcome } from './generator.ts'
import type { Options } from './options.ts'
import { readIntoPageCache } from './page-cache.ts'
import type { Subject } from './subjects.ts'
import type { WorkloadName } from './workloads.ts'

export interface Turn {
  readonly workload: WorkloadName | 'load' | 'updates' | 'warm-up'
  readonly job: Job
  readonly isCold?: boolean
  /** The next turn begins before the background work of this one has ended. */
  readonly skipsSettling?: boolean
  /** The files are not read into the page cache first, which would be a pause. */
  readonly followsLoad?: boolean
}

/** Two counts of the bytes written, each of which can only be too high. */
export interface Written {
  /** What reached the disks of the machine, including the writes of other programs. */
  readonly machine: number
  /** What Linux charged to the nodes, which is a whole folio for each page that they changed. */
  readonly charged: number
}

/** bench/results/README.md describes the fields. */
export interface Sample extends Outcome {
  readonly subject: string
  readonly workload: Turn['workload']
  readonly offeredPerSecond: number | undefined
  readonly perSecond: number
  readonly nodesMicros: number
  readonly clientMicros: number
  readonly readBytesPerCall: number
  readonly writtenPerByte: Written | undefined
  readonly writtenPerSecond: Written
  readonly settleSeconds: number
  readonly isSettled: boolean
  readonly waitingCores: number
  readonly evicted: Evicted | undefined
}

export interface Footprint {
  readonly subject: string
  readonly nodes: readonly {
    readonly diskBytes: number
    readonly logBytes: number
    readonly privateBytes: number
  }[]
}

/** The wait for idle nodes ends after this multiple of `--seconds`. */
const SETTLE_FACTOR_MAX = 6

/** Runs one job, then waits until the nodes have finished the background work that it caused. */
export async function measure(
  subject: Subject,
  waiting: readonly Subject[],
  { workload, job, isCold, skipsSettling, followsLoad }: Turn,
  options: Pick<Options, 'seconds' | 'valueBytes'>
): Promise<Sample> {
  const offeredPerSecond = job.pace.type === 'fixed' ? job.pace.perSecond : undefined
  if (!isCold && !followsLoad) for (const node of subject.nodes) readIntoPageCache(node)
  const eviction = isCold ? await startEviction(subject.nodes) : undefined
  const name = `${subject.name}-${workload}${offeredPerSecond === undefined ? '' : '-fixed'}`
  const stopProfile = await subject.profiler?.start(name, subject.nodes)
  const before = countersOf(subject, waiting)
  const outcome = await subject.generator.run(job)
  const after = countersOf(subject, waiting)
  await stopProfile?.()
  await eviction?.stop()
  const settling = skipsSettling
    ? { settleSeconds: 0, isSettled: false }
    : await settle(pidsOf([subject]), options.seconds, SETTLE_FACTOR_MAX * options.seconds)
  const settled = countersOf(subject, waiting)
  const per = (counter: keyof typeof before, divisor: number, end = after): number =>
    rounded((end[counter] - before[counter]) / divisor)
  const writtenPer = (divisor: number, end = after): Written => {
    return { machine: per('machine', divisor, end), charged: per('charged', divisor, end) }
  }
  const { calls, seconds, writes } = outcome
  const storedBytes = writes * options.valueBytes * subject.replicas
  return {
    subject: subject.name,
    workload,
    offeredPerSecond,
    perSecond: rounded(calls / seconds),
    nodesMicros: per('nodesMicros', calls),
    clientMicros: per('clientMicros', calls),
    readBytesPerCall: per('read', calls),
    writtenPerByte: writes === 0 ? undefined : writtenPer(storedBytes, settled),
    writtenPerSecond: writtenPer(seconds * subject.nodes.length),
    waitingCores: per('waitingMicros', 1_000_000 * seconds),
    evicted: eviction?.evicted,
    ...settling,
    ...outcome
  }
}

export function footprintOf({ name, nodes }: Subject): Footprint {
  return {
    subject: name,
    nodes: nodes.map(({ pid, directory, logDirectory }) => ({
      diskBytes: usedBytes(directory),
      logBytes: usedBytes(logDirectory),
      privateBytes: privateBytes(pid)
    }))
  }
}

function countersOf(subject: Subject, waiting: readonly Subject[]) {
  const pids = pidsOf([subject])
  return {
    nodesMicros: total(pids, cpuMicros),
    clientMicros: total([subject.generator.pid], cpuMicros),
    waitingMicros: total(pidsOf(waiting), cpuMicros),
    read: total(pids, readBytes),
    charged: total(pids, writtenBytes),
    machine: machineWrittenBytes()
  }
}

function pidsOf(subjects: readonly Subject[]): number[] {
  return subjects.flatMap(({ nodes }) => nodes.map(({ pid }) => pid))
}
