import { execFile } from 'node:child_process'
import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import process from 'node:process'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { expect, test } from 'vitest'
import type { Scan, Transaction } from '../../../bench/applications/database.ts'
import { etcdDatabase } from '../../../bench/applications/etcd-database.ts'
import type { Sample } from '../../../bench/applications/report.ts'
import { startEtcd } from '../../../bench/rig/etcd.ts'
import { connectEtcd } from '../../../bench/ycsb/etcd-client.ts'
import { Sandbox } from '../../../cluster/sandbox.ts'

// The application benchmarks run, report and clean up. These tests need `etcd` in the PATH.

const RUN = fileURLToPath(new URL('../../../bench/applications/run.ts', import.meta.url))

test.each([
  'tpcc --warehouses 2 --items 100 --customers 9 --orders 3',
  'smallbank --customers 50 --hotspot 5',
  'retwis --users 20'
])('%s is measured and audited on KeyMesh and etcd', async (application) => {
  await using sandbox = new Sandbox()
  const file = join(sandbox.directory, 'out.json')
  const subjects = '--subjects keymesh,etcd --keys plain --nodes 1 --partitions 4 --in-flight 4'
  const args = `${application} ${subjects} --warm-seconds 0.5 --rounds 1 --seconds 1`.split(' ')
  args.push('--dir', sandbox.directory, '--json', file)
  const { stdout } = await promisify(execFile)(process.execPath, ['--no-warnings', RUN, ...args])
  expect(stdout).toMatch(/^\| KeyMesh, plain \| [1-9].*\n\| etcd [\d.]+ \| [1-9]/m)
  expect(stdout.match(/the books are exact/g)).toHaveLength(2)
  const { samples } = JSON.parse(readFileSync(file, 'utf8')) as { samples: Sample[] }
  expect(samples.map(({ round }) => round)).toEqual([0, 0, 1, 1])
  for (const { attemptsPerCommit } of samples) expect(attemptsPerCommit).toBeGreaterThanOrEqual(1)
  expect(readdirSync(sandbox.directory)).toEqual(['out.json'])
})

test('a transaction on etcd runs again if and only if the result of its scan changes', async () => {
  await using sandbox = new Sandbox()
  const client = await connectEtcd((await startEtcd(sandbox, 1)).urls)
  const database = etcdDatabase(client)
  let cases = 0
  /** Scans the keys 2, 4 and 6, and lets another transaction change one before the commit. */
  const attempts = async (scan: Omit<Scan, 'prefix'>, verb: 'put' | 'delete', key: number) => {
    const prefix = `case-${cases++}/`
    await database.putAll([2, 4, 6].map((value) => ({ key: prefix + value, value })))
    const change = (tx: Transaction) => Promise.resolve(tx[verb](prefix + key, 0))
    let count = 0
    await database.transaction(async (tx) => {
      tx.put('result', await tx.scan({ ...scan, prefix }))
      if (++count === 1) await database.transaction(change)
    })
    return count
  }
  expect(await attempts({}, 'put', 7)).toBe(2)
  expect(await attempts({}, 'put', 4)).toBe(2)
  expect(await attempts({}, 'delete', 4)).toBe(2)
  expect(await attempts({ limit: 2 }, 'put', 3)).toBe(2)
  expect(await attempts({ limit: 2 }, 'put', 5)).toBe(1)
  expect(await attempts({ limit: 1, reverse: true }, 'put', 7)).toBe(2)
  expect(await attempts({ limit: 1, reverse: true }, 'put', 5)).toBe(1)
  client.close()
})
