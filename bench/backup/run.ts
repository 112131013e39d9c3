import { spawn } from 'node:child_process'
import { createHash } from 'node:crypto'
import { once } from 'node:events'
import { statSync } from 'node:fs'
import { appendFile } from 'node:fs/promises'
import { join } from 'node:path'
import process from 'node:process'
import { setTimeout as delay } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import type { KeyMesh } from 'keymesh'
import { manageChild, runInSandbox, type Sandbox } from '../../cluster/sandbox.ts'
import type { BackupRecord } from '../../src/base/protocol/backup/records.ts'
import { writeBackupFile } from '../../src/layers/backup-files/file-format.ts'
import type { Batches } from '../../src/layers/moments/merge.ts'
import { NODES_FLAG, PARTITIONS_FLAG, readNumberFlags } from '../rig/flags.ts'
import { CURRENT_BUILD, openClient, startKeyMesh } from '../rig/keymesh.ts'
import { Latencies } from '../rig/latencies.ts'
import { peakMiB } from '../rig/peak-memory.ts'

// `npm run bench -- backup --keys 500000 --nodes 3`: measures the time and memory of restore,
// backup and verify. Then compares the latency of puts and gets with and without a running backup.
// A command that needs more than `--memory` MiB is killed, which fails the run.

const BATCH_KEYS = 1_000
const VALUE_BYTES = 100
const QUIET_MS = 4_000
const SAMPLE_MS = 50
const MIB = 2 ** 20

const flags = readNumberFlags('backup', {
  keys: { default: 500_000, about: 'keys in the backup' },
  nodes: NODES_FLAG,
  partitions: PARTITIONS_FLAG,
  memory: { default: 512, about: 'MiB that a command may use' },
  rate: { default: 500, about: 'calls per second beside a backup' },
  rounds: { default: 3, min: 0, about: 'latency measurements' }
})
const keyCount = flags.keys
const memoryMiB = flags.memory
const keyOf = (i: number): string => `user:${String(i).padStart(10, '0')}`

interface Samples {
  readonly put: Latencies
  readonly get: Latencies
}

async function run(sandbox: Sandbox): Promise<number> {
  const [input, output] = [join(sandbox.directory, 'in'), join(sandbox.directory, 'out')]
  const id = '0'.repeat(32)
  const origin = { id, cluster: id, time: Date.now(), counter: 0, settledUpTo: [] }
  const header = { ...origin, prefix: new Uint8Array(0), base: undefined }
  const contents = { header, users: undefined, records: generate() }
  await writeBackupFile(contents, (bytes) => appendFile(input, bytes))
  const { seeds } = await startKeyMesh(sandbox, flags.nodes, flags.partitions)
  const keymesh = (...args: string[]) => measureCommand(sandbox, seeds, args)
  console.log('| command | time | peak memory |\n| --- | ---: | ---: |')
  for (const [command, file] of Object.entries({
    restore: input,
    backup: output,
    'backup verify': output
  })) {
    console.log(`| \`${command}\` | ${await keymesh(...command.split(' '), file)} |`)
  }
  console.log(`\nThe file has ${Math.ceil(statSync(output).size / MIB)} MiB.\n`)
  if (flags.rounds === 0) return 0
  const kv = await openClient(seeds)
  const phases = { 'without a backup': newSamples(), 'during a backup': newSamples() }
  await loadWhile(kv, delay(2 * QUIET_MS), newSamples())
  for (let round = 0; round < flags.rounds; round++) {
    await loadWhile(kv, delay(QUIET_MS), phases['without a backup'])
    await loadWhile(kv, keymesh('backup', output), phases['during a backup'])
    // The nodes delete their saved rows now, which belongs to neither phase.
    await loadWhile(kv, delay(QUIET_MS / 2), newSamples())
  }
  await kv.close()
  console.log(
    '| call | p50 and p99 without a backup | during a backup | slowest call during a backup |'
  )
  console.log('| --- | ---: | ---: | ---: |')
  for (const call of ['put', 'get'] as const) {
    const ms = (samples: Samples, share: number) => `${samples[call].at(share).toFixed(1)} ms`
    const cells = Object.values(phases).map(
      (samples) => `${ms(samples, 0.5)}, ${ms(samples, 0.99)}`
    )
    console.log(`| ${call} | ${cells.join(' | ')} | ${ms(phases['during a backup'], 1)} |`)
  }
  return 0
}

/** The values are random hex digits, which compress to about half. */
async function* generate(): Batches<BackupRecord> {
  for (let first = 0; first < keyCount; first += BATCH_KEYS) {
    const hash = createHash('shake128', { outputLength: (BATCH_KEYS * VALUE_BYTES) / 2 })
    const digits = Buffer.from(hash.update(`${first}`).digest('hex'))
    yield await Promise.resolve(
      Array.from({ length: Math.min(BATCH_KEYS, keyCount - first) }, (_, i) => {
        const value = digits.subarray(i * VALUE_BYTES, (i + 1) * VALUE_BYTES)
        return { type: 'put', key: Buffer.from(keyOf(first + i)), value } as const
      })
    )
  }
}

async function measureCommand(sandbox: Sandbox, seeds: readonly string[], args: string[]) {
  const startedAt = performance.now()
  // In a container, Node.js limits its heap to half of the memory.
  const heap = `--max-old-space-size=${memoryMiB >> 1}`
  const child = spawn(process.execPath, [heap, fileURLToPath(CURRENT_BUILD.program), ...args], {
    env: { ...process.env, KEYMESH_SEED: seeds.join() },
    stdio: ['ignore', 'ignore', 'inherit']
  })
  sandbox.add(manageChild(child))
  let peak = 0
  const sampler = setInterval(() => {
    peak = Math.max(peak, peakMiB(child.pid))
    if (peak > memoryMiB) child.kill('SIGKILL')
  }, SAMPLE_MS)
  const [code] = await once(child, 'exit')
  clearInterval(sampler)
  if (peak > memoryMiB) throw new Error(`keymesh ${args[0]} needed more than ${memoryMiB} MiB`)
  if (code !== 0) throw new Error(`keymesh ${args.join(' ')} exited with ${code}`)
  const seconds = (performance.now() - startedAt) / 1_000
  return `${seconds.toFixed(1)} s | ${Math.round(peak)} MiB`
}

function newSamples(): Samples {
  return { put: new Latencies(), get: new Latencies() }
}

/** Calls at a fixed rate. Latency counts from the planned start, so that a pause shows in full. */
async function loadWhile(kv: KeyMesh<Uint8Array>, work: Promise<unknown>, samples: Samples) {
  const value = new Uint8Array(VALUE_BYTES)
  const calls: Promise<void>[] = []
  let dueAt = performance.now()
  const timer = setInterval(() => {
    for (; dueAt <= performance.now(); dueAt += 1_000 / flags.rate) {
      const plannedAt = dueAt
      const key = keyOf(Math.floor(plannedAt * 7_919) % keyCount)
      const kind = calls.length % 2 === 0 ? 'put' : 'get'
      const call = kind === 'put' ? kv.put(key, value) : kv.get(key)
      calls.push(call.then(() => samples[kind].record(performance.now() - plannedAt)))
    }
  }, 1)
  await work.finally(() => clearInterval(timer))
  await Promise.all(calls)
}

await runInSandbox(run, flags.dir)
