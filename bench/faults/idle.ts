import { setTimeout as wait } from 'node:timers/promises'
import { UserError } from '../../cluster/arguments.ts'
import type { ProcessCluster } from '../../cluster/process-cluster.ts'
import type { Sandbox } from '../../cluster/sandbox.ts'
import { cpuMicros, residentBytes } from '../rig/cpu.ts'
import { rounded } from '../rig/figures.ts'
import { openClient, startRestartable } from '../rig/keymesh.ts'
import { clientCall, Log, Loops } from './callers.ts'
import type { Options } from './options.ts'
import { atMost, type Verdict } from './verdicts.ts'

/** The resources that one idle node uses. */
export interface IdleUsage {
  /** Percent of one core. */
  readonly cpuPercent: number
  readonly residentMiB: number
}

export interface Idle {
  readonly formed: readonly IdleUsage[]
  readonly loaded: readonly IdleUsage[]
}

const VALUE = new Uint8Array(100).fill(0x61)
const LOAD_LOOPS = 64
const LOAD_KEYS = 20_000

/** Measures CPU and memory of an idle cluster, when it is new and after a load. */
export async function idle(sandbox: Sandbox, options: Options): Promise<Idle> {
  const cluster = await startRestartable(sandbox, 'idle', options)
  const formed = await rest(cluster, options)
  logProgress('idle, new', formed)
  await load(cluster, options.loadSeconds)
  const loaded = await rest(cluster, options)
  logProgress('idle, after a load', loaded)
  await cluster.stop()
  return { formed, loaded }
}

async function rest(
  cluster: ProcessCluster,
  { settleSeconds, idleSeconds }: Options
): Promise<IdleUsage[]> {
  await wait(settleSeconds * 1_000)
  const before = cluster.pids.map(cpuMicros)
  const began = performance.now()
  await wait(idleSeconds * 1_000)
  const micros = (performance.now() - began) * 1_000
  return cluster.pids.map((pid, i) => {
    const after = cpuMicros(pid)
    const resident = residentBytes(pid)
    const first = before[i]
    if (after === undefined || first === undefined || resident === undefined) {
      throw new UserError('measuring the CPU and memory of a process needs Linux')
    }
    return {
      cpuPercent: rounded(((after - first) / micros) * 100),
      residentMiB: rounded(resident / 2 ** 20)
    }
  })
}

async function load(cluster: ProcessCluster, seconds: number): Promise<void> {
  const keys = Array.from({ length: LOAD_KEYS }, (_, i) => `idle/${i}`)
  const kv = await openClient(cluster.seeds)
  const loops = new Loops()
  const call = clientCall(kv, { keys, value: VALUE, timeoutMs: 5_000 })
  const log = new Log()
  for (let i = 0; i < LOAD_LOOPS; i++) {
    loops.add({ call, pauseMs: () => 0, record: (sample) => log.add(sample) })
  }
  await wait(seconds * 1_000)
  await loops.stop()
  await kv.close()
  const [failed] = log.failed
  if (failed !== undefined) {
    throw new UserError(`the load before the idle phase failed: ${failed.code}: ${failed.example}`)
  }
}

function logProgress(what: string, rests: readonly IdleUsage[]): void {
  const each = rests.map(
    ({ cpuPercent, residentMiB }) => `${cpuPercent.toFixed(1)} % ${residentMiB.toFixed(0)} MiB`
  )
  console.error(`${what}: ${each.join(', ')}`)
}

export function idleVerdicts({ formed, loaded }: Idle): Verdict[] {
  const most = (rests: readonly IdleUsage[], of: (rest: IdleUsage) => number): number =>
    Math.max(...rests.map(of))
  return [
    atMost(
      'idle, new: CPU of a node',
      most(formed, (one) => one.cpuPercent),
      5,
      '%'
    ),
    atMost(
      'idle, new: memory of a node',
      most(formed, (one) => one.residentMiB),
      200,
      'MiB'
    ),
    atMost(
      'idle, used: CPU of a node',
      most(loaded, (one) => one.cpuPercent),
      5,
      '%'
    ),
    atMost(
      'idle, used: memory of a node',
      most(loaded, (one) => one.residentMiB),
      200,
      'MiB'
    )
  ]
}
