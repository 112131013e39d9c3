import { setTimeout as wait } from 'node:timers/promises'
import type { ProcessCluster } from '../../cluster/process-cluster.ts'
import type { Sandbox } from '../../cluster/sandbox.ts'
import { rounded } from '../rig/figures.ts'
import { openClient, restartUntilLeading, startRestartable } from '../rig/keymesh.ts'
import { keyOfEach } from '../rig/keys.ts'
import type { Measurement } from '../rig/measurements.ts'
import { type Call, clientCall, httpCaller, Log, Loops, type Sample } from './callers.ts'
import type { Options } from './options.ts'

/** The requests of one phase. */
interface Phase {
  readonly requests: number
  readonly failed: Log['failed']
  readonly longestClientMs: number
  readonly longestHttpMs: number
}

export interface Stop {
  readonly node: number
  /** An exit code, or the name of a signal. */
  readonly exitCode: number | string
  readonly tookMs: number
  /** Baseline before the shutdown. */
  readonly before: Phase
  /** From SIGTERM until two seconds after the exit. */
  readonly during: Phase
  /** From the restart until the node leads again. */
  readonly back: Phase
}

const VALUE = new Uint8Array(100).fill(0x61)
const CLIENT_LOOPS = 8
const HTTP_LOOPS_EACH = 4
const PAUSE_MS = 5
const BEFORE_MS = 3_000
const AFTER_MS = 2_000

/** Stops each node in turn, under load from clients and from HTTP callers of the other nodes. */
export async function stopping(sandbox: Sandbox, options: Options): Promise<Stop[]> {
  const cluster = await startRestartable(sandbox, 'stopping', options)
  const stops: Stop[] = []
  for (let node = 0; node < options.nodes; node++) {
    const stop = await stopOne(cluster, node)
    stops.push(stop)
    const { exitCode, tookMs, during } = stop
    const longest = Math.max(during.longestClientMs, during.longestHttpMs).toFixed(0)
    console.error(
      `node ${node + 1} stopped: exit ${exitCode} in ${tookMs.toFixed(0)} ms, ` +
        `${during.requests} requests, ${total(during)} failed, longest ${longest} ms`
    )
  }
  await cluster.stop()
  return stops
}

async function stopOne(cluster: ProcessCluster, node: number): Promise<Stop> {
  const before = new Logs()
  const during = new Logs()
  const back = new Logs()
  let logs = before
  const load = await startLoad(cluster, node, () => logs)
  await wait(BEFORE_MS)
  logs = during
  const began = performance.now()
  cluster.nodes[node]?.kill('SIGTERM')
  const exitCode = (await cluster.nodes[node]?.exited()) ?? 'lost'
  const tookMs = performance.now() - began
  await wait(AFTER_MS)
  logs = back
  await restartUntilLeading(cluster, node)
  await load.stop()
  return {
    node: node + 1,
    exitCode,
    tookMs: rounded(tookMs),
    before: before.phase(),
    during: during.phase(),
    back: back.phase()
  }
}

/** A call counts in the phase it starts in. */
class Logs {
  readonly client = new Log()
  readonly http = new Log()

  phase(): Phase {
    return {
      requests: this.client.requests + this.http.requests,
      failed: [...this.client.failed, ...this.http.failed],
      longestClientMs: rounded(this.client.longestMs),
      longestHttpMs: rounded(this.http.longestMs)
    }
  }
}

async function startLoad(
  cluster: ProcessCluster,
  except: number,
  logs: () => Logs
): Promise<{ stop: () => Promise<void> }> {
  const way = { keys: keyOfEach(cluster.partitions), value: VALUE, timeoutMs: 5_000 }
  const kv = await openClient(cluster.seeds)
  const loops = new Loops()
  const add = (call: Call, of: (logs: Logs) => Log): void => {
    let current = of(logs())
    const begin: Call = (n) => {
      current = of(logs())
      return call(n)
    }
    const record = (sample: Sample): void => current.add(sample)
    loops.add({ call: begin, pauseMs: () => PAUSE_MS, record })
  }
  const call = clientCall(kv, way)
  for (let i = 0; i < CLIENT_LOOPS; i++) add(call, ({ client }) => client)
  const callers = cluster.urls
    .filter((_, i) => i !== except)
    .flatMap((url) => Array.from({ length: HTTP_LOOPS_EACH }, () => httpCaller(url, way)))
  for (const caller of callers) add(caller.call, ({ http }) => http)
  return {
    stop: async () => {
      await loops.stop()
      for (const { close } of callers) close()
      await kv.close()
    }
  }
}

function total({ failed }: Phase): number {
  return failed.reduce((sum, { count }) => sum + count, 0)
}

export function stoppingMeasurements(stops: readonly Stop[]): Measurement[] {
  const most = (of: (stop: Stop) => number): number => Math.max(...stops.map(of))
  const sum = (of: (stop: Stop) => number): number => stops.reduce((all, one) => all + of(one), 0)
  const longest = most(({ during }) => Math.max(during.longestClientMs, during.longestHttpMs))
  const longestBack = most(({ back }) => Math.max(back.longestClientMs, back.longestHttpMs))
  return [
    { what: 'stop: failed requests', value: sum(({ during }) => total(during)), unit: 'requests' },
    { what: 'stop: longest request', value: longest, unit: 'ms' },
    {
      what: 'stop: exit codes other than 0',
      value: sum((one) => Number(one.exitCode !== 0)),
      unit: 'exits'
    },
    { what: 'stop: longest stop', value: most(({ tookMs }) => tookMs) / 1_000, unit: 's' },
    {
      what: 'coming back: failed requests',
      value: sum(({ back }) => total(back)),
      unit: 'requests'
    },
    { what: 'coming back: longest request', value: longestBack, unit: 'ms' }
  ]
}
