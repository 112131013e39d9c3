import { setTimeout as wait } from 'node:timers/promises'
import { UserError } from '../../cluster/arguments.ts'
import type { ProcessCluster } from '../../cluster/process-cluster.ts'
import { runInSandbox, type Sandbox } from '../../cluster/sandbox.ts'
import { cpuMicros, residentBytes } from '../rig/cpu.ts'
import { NODES_FLAG, PARTITIONS_FLAG, readNumberFlags, secondsFlag } from '../rig/flags.ts'
import { openClient, startRestartable } from '../rig/keymesh.ts'
import { machineLine, machineOf } from '../rig/machine.ts'
import { type Measurement, measurementTable } from '../rig/measurements.ts'
import { repeatFor } from '../rig/repeat.ts'

// `npm run bench -- idle`: measures the CPU time and memory of idle nodes, when they are new and
// after a load.

const VALUE = new Uint8Array(100).fill(0x61)
const CALLERS = 64
const KEYS = 20_000

const flags = readNumberFlags('idle', {
  nodes: NODES_FLAG,
  partitions: PARTITIONS_FLAG,
  seconds: secondsFlag(60),
  'settle-seconds': { default: 20, about: 'wait before each measurement' },
  'load-seconds': { default: 30, about: 'length of the load between the two measurements' }
})

async function run(sandbox: Sandbox): Promise<number> {
  console.log(machineLine(await machineOf(sandbox.directory)))
  const cluster = await startRestartable(sandbox, 'idle', flags)
  const measurements = await measure(cluster, 'new')
  await load(cluster)
  measurements.push(...(await measure(cluster, 'after a load')))
  console.log(measurementTable(measurements))
  return 0
}

/** Reports the highest figures of all nodes. */
async function measure({ pids }: ProcessCluster, when: string): Promise<Measurement[]> {
  const read = (of: (pid: number) => number | undefined): number[] =>
    pids.map((pid) => {
      const value = of(pid)
      if (value !== undefined) return value
      throw new UserError('measuring the CPU and memory of a process needs Linux')
    })
  await wait(flags['settle-seconds'] * 1_000)
  const [began, before] = [performance.now(), read(cpuMicros)]
  await wait(flags.seconds * 1_000)
  const micros = Math.max(...read(cpuMicros).map((after, i) => after - (before[i] ?? 0)))
  const percent = micros / (performance.now() - began) / 10
  const mib = Math.max(...read(residentBytes)) / 2 ** 20
  return [
    { what: `${when}: CPU of a node`, value: percent, unit: '%' },
    { what: `${when}: memory of a node`, value: mib, unit: 'MiB' }
  ]
}

async function load({ seeds }: ProcessCluster): Promise<void> {
  const kv = await openClient(seeds)
  await repeatFor(flags['load-seconds'] * 1_000, CALLERS, () => {
    const key = `idle/${Math.floor(Math.random() * KEYS)}`
    return Math.random() < 0.5 ? kv.put(key, VALUE) : kv.get(key)
  })
  await kv.close()
}

await runInSandbox(run, flags.dir)
