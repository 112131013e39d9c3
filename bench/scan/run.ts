import { bytes, connect, type KeyMesh } from 'keymesh'
import type { ProcessCluster } from '../../cluster/process-cluster.ts'
import { runInSandbox, type Sandbox } from '../../cluster/sandbox.ts'
import { loadHash } from '../../src/base/protocol/partitioning.ts'
import { residentBytes } from '../rig/cpu.ts'
import { rounded } from '../rig/figures.ts'
import { PARTITIONS_FLAG, readNumberFlags } from '../rig/flags.ts'
import { fillKeys, startRestartable } from '../rig/keymesh.ts'

await loadHash()

// `npm run bench -- scan --keys 100000 --partitions 64`: measures a prefix scan on three local
// nodes, and samples their memory meanwhile.

const VALUE = new Uint8Array(100).fill(0x61)
const SAMPLE_EVERY_MS = 20
const MIB = 2 ** 20

const flags = readNumberFlags('scan', {
  keys: { default: 100_000, about: 'keys to scan' },
  partitions: PARTITIONS_FLAG,
  rounds: { default: 5, about: 'scans of each kind, of which the median counts' }
})
const keyCount = flags.keys

async function run(sandbox: Sandbox): Promise<number> {
  const cluster = await startRestartable(sandbox, 'scan', {
    nodes: 3,
    partitions: flags.partitions
  })
  const kv = await connect({ seeds: cluster.seeds, codec: bytes, timeout: 30_000 })
  const keys = Array.from({ length: keyCount }, (_, i) => `scan:${String(i).padStart(8, '0')}`)
  await fillKeys(kv, keys, VALUE)
  for (const [name, options] of [
    ['forward', {}],
    ['reverse', { reverse: true }],
    ['keys only', { keysOnly: true }]
  ] as const) {
    await measure(kv, cluster, { name, options })
  }
  await kv.close()
  await cluster.stop()
  return 0
}

async function measure(
  kv: KeyMesh<Uint8Array>,
  cluster: ProcessCluster,
  { name, options }: { readonly name: string; readonly options: object }
): Promise<void> {
  const before = cluster.pids.map((pid) => residentBytes(pid) ?? 0)
  const most = [...before]
  const looking = setInterval(() => {
    for (const [i, pid] of cluster.pids.entries()) {
      most[i] = Math.max(most[i] ?? 0, residentBytes(pid) ?? 0)
    }
  }, SAMPLE_EVERY_MS)
  const rates: number[] = []
  for (let round = 0; round < flags.rounds; round++) {
    const began = performance.now()
    let found = 0
    for await (const _ of kv.scan({ prefix: 'scan:', ...options })) found++
    if (found !== keyCount) throw new Error(`${found} keys of ${keyCount}`)
    rates.push((found / (performance.now() - began)) * 1_000)
  }
  clearInterval(looking)
  const grown = most.map((bytes, i) => rounded((bytes - (before[i] ?? 0)) / MIB))
  const middle = rates.sort((a, b) => a - b)[Math.floor(rates.length / 2)] ?? 0
  console.log(JSON.stringify({ name, keysPerSecond: Math.round(middle), nodeMiB: grown }))
}

await runInSandbox(run, flags.dir)
