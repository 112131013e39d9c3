import { execFile } from 'node:child_process'
import { readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import process from 'node:process'
import { Readable } from 'node:stream'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { expect, onTestFinished, test } from 'vitest'
import { connectTo } from '../../../bench/growth/endpoints.ts'
import type { Sample } from '../../../bench/growth/measure.ts'
import { CURRENT_BUILD } from '../../../bench/rig/keymesh.ts'
import { ProcessCluster } from '../../../cluster/process-cluster.ts'
import { Sandbox } from '../../../cluster/sandbox.ts'

const PROGRAM = fileURLToPath(new URL('../../../bench/growth/run.ts', import.meta.url))
const SMALL = '--in-flight 2 --keys 20 --warm-calls 10 --rounds 1 --seconds 0.3'

/** Rejects unless the exit code is 0. */
function run(flags: string, ...more: readonly string[]) {
  const args = ['--no-warnings', PROGRAM, ...`${SMALL} ${flags}`.split(' '), ...more]
  const running = promisify(execFile)(process.execPath, args)
  onTestFinished(() => void running.child.kill())
  return running
}

function newSandbox(): Sandbox {
  const sandbox = new Sandbox()
  onTestFinished(() => sandbox.disposeSync())
  return sandbox
}

test('emulated clusters are measured by turns and removed', async () => {
  const { directory } = newSandbox()
  const file = join(directory, 'out.json')
  const flags = '--nodes 1,2 --partitions 4 --set logs=2 --loads txn --rounds 2 --slowdown 2'
  const { stdout } = await run(flags, '--dir', directory, '--json', file)
  expect(stdout).toContain('| txn, http | 2 emulated | 2 |')
  const { samples } = JSON.parse(readFileSync(file, 'utf8')) as { samples: Sample[] }
  expect(samples.map(({ nodes }) => nodes)).toEqual([1, 1, 2, 2, 2, 2, 1, 1])
  for (const { nodes, callers, started, residentBytes } of samples) {
    expect([callers, residentBytes.length]).toEqual([2 * nodes, nodes])
    expect(started).toBeGreaterThan(0)
  }
  expect(readdirSync(directory)).toEqual(['out.json'])
})

test('busy keys are reported with p99 and retries', async () => {
  const loads = '--loads counter,counters,zipfian --in-flight 5'
  const { stdout } = await run(`--nodes 1 --partitions 4 --set logs=2 --slowdown 2 ${loads}`)
  const [head = [], , ...rows] = stdout
    .split('\n')
    .filter((line) => line.startsWith('|'))
    .map((line) => line.split(' | '))
  const column = (name: string): number[] => rows.map((row) => Number(row[head.indexOf(name)]))
  expect(column('p99 ms').map((ms) => ms > 0)).toEqual(Array(6).fill(true))
  expect(column('retries').filter(Number.isNaN)).toEqual([])
  expect(column('retries').at(-1), 'zipfian over HTTP').toBeGreaterThan(0)
})

test('the check compares an emulated node with a pinned one', async () => {
  const { stdout } = await run('--check --partitions 2 --only client --loads put')
  expect(stdout).toMatch(/\| 1 pinned \|.*\n.*\| 1 emulated \|/)
})

test('a running cluster keeps only its own keys, also after an interrupt', async () => {
  const sandbox = newSandbox()
  const clusterKeyFile = join(sandbox.directory, 'key')
  const tokenFile = join(sandbox.directory, 'token')
  writeFileSync(clusterKeyFile, `${'0123456789abcdef'.repeat(4)}\n`, { mode: 0o600 })
  writeFileSync(tokenFile, `${'fedcba9876543210'.repeat(4)}\n`, { mode: 0o600 })
  const args = ['--cluster-key-file', clusterKeyFile, '--http-token-file', tokenFile]
  const cluster = await new ProcessCluster(sandbox, { nodes: 1, partitions: 4, args }).start()
  const { seeds, urls } = cluster
  const kv = await connectTo({ seeds, urls, clusterKeyFile }, CURRENT_BUILD.client)
  onTestFinished(() => kv.close())
  await kv.put('keymesh-bench/other', new Uint8Array(1))
  const entries = () => Readable.from(kv.scan()).toArray()
  const before = await entries()
  const addresses = `--seeds ${seeds.join()} --urls ${urls.join()}`

  const { stdout } = await run(addresses, ...args)
  expect(stdout.match(/\| 1 external \|/g)).toHaveLength(16)
  expect(await entries()).toEqual(before)

  const interrupted = run(`${addresses} --loads tagged --seconds 600`, ...args)
  await expect.poll(() => kv.count(), { timeout: 60_000 }).toBe(41)
  interrupted.child.kill('SIGINT')
  await expect(interrupted).rejects.toMatchObject({ code: 130 })
  expect(await entries()).toEqual(before)
})
