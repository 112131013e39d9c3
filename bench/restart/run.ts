import process from 'node:process'
import { setTimeout as wait } from 'node:timers/promises'
import type { ProcessCluster } from '../../cluster/process-cluster.ts'
import { runInSandbox, type Sandbox } from '../../cluster/sandbox.ts'
import { withRange } from '../compare/report.ts'
import { filled, keysOf, randomIndexes } from '../load/job.ts'
import { digits } from '../rig/figures.ts'
import { readNumberFlags } from '../rig/flags.ts'
import { fillKeys, openClient, restartUntilLeading, startRestartable } from '../rig/keymesh.ts'
import { Latencies } from '../rig/latencies.ts'
import { machineLine, machineOf } from '../rig/machine.ts'
import { markdown } from '../rig/markdown.ts'

// `npm run bench -- restart`: the p99 of puts before and while one of three nodes restarts.

const NODES = 3
const KEYS = keysOf(10_000)
const VALUE = filled(100)
const WARM_PASSES = 3
const PHASE_MS = 5_000
const SEND_INTERVAL_MS = 5

const { rate, rounds, dir } = readNumberFlags('restart', {
  rate: { default: 1_000, about: 'puts per second, however slowly they are answered' },
  rounds: { default: 5, about: 'restarts' }
})

process.env.KEYMESH_WARM_UP ??= 'on'
await runInSandbox(run, dir)

async function run(sandbox: Sandbox): Promise<number> {
  const machine = await machineOf(sandbox.directory)
  const shape = { nodes: NODES, partitions: 64 }
  const cluster = await startRestartable(sandbox, 'restart', shape)
  const kv = await openClient(cluster.seeds)
  const draw = randomIndexes(KEYS.length, 1)
  const p99 = (event: Promise<unknown>) =>
    p99During(event, rate, () => kv.put(KEYS[draw()] ?? '', VALUE))
  const results: number[][] = []
  for (let round = 0; round < rounds; round++) {
    for (let pass = 0; pass < WARM_PASSES; pass++) await fillKeys(kv, KEYS, VALUE)
    const before = await p99(wait(PHASE_MS))
    const during = await p99(restart(cluster, round % NODES))
    const after = await p99(wait(PHASE_MS))
    console.error(`round ${round + 1}: ${[before, during, after].map(digits).join(', ')} ms`)
    results.push([before, during, during / before, after, after / before])
  }
  await kv.close()
  const head = ['p99 before, ms', 'from SIGTERM until it leads again', 'ratio', 'next 5 s', 'ratio']
  const cells = head.map((_, i) =>
    withRange(
      results.map((row) => row[i] ?? Number.NaN),
      digits
    )
  )
  console.log(`${markdown(head, [cells])}\n`)
  console.log(`Median (min-max) of ${rounds} restarts at ${rate} puts/s.\n${machineLine(machine)}.`)
  return 0
}

async function restart(cluster: ProcessCluster, node: number): Promise<void> {
  await cluster.kill(node, 'SIGTERM')
  await restartUntilLeading(cluster, node)
}

/** Starts `rate` calls per second until `event` resolves. Rejects if a call fails. */
async function p99During(
  event: Promise<unknown>,
  rate: number,
  call: () => Promise<unknown>
): Promise<number> {
  const latencies = new Latencies()
  const failure = Promise.withResolvers<never>()
  const calls: Promise<void>[] = []
  const startedAt = performance.now()
  const timer = setInterval(() => {
    const now = performance.now()
    while (calls.length < ((now - startedAt) * rate) / 1_000) {
      calls.push(call().then(() => latencies.record(performance.now() - now), failure.reject))
    }
  }, SEND_INTERVAL_MS)
  await Promise.race([failure.promise, event]).finally(() => clearInterval(timer))
  await Promise.race([failure.promise, Promise.all(calls)])
  return latencies.at(0.99)
}
