import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import process from 'node:process'
import { fileURLToPath } from 'node:url'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { Proxies } from '../../../cluster/proxies.ts'
import { Sandbox } from '../../../cluster/sandbox.ts'
import { seededRandom } from '../../../src/base/platform/random.ts'
import { corruptFile } from '../../torture/faults/corruption.ts'
import { restoreOldData } from '../../torture/faults/data-directories.ts'
import type { Fault } from '../../torture/faults/fault.ts'
import { killAll, killMajority, stop } from '../../torture/faults/kills.ts'
import { addAndRemoveNode } from '../../torture/faults/membership.ts'
import { isolate, oneWay, reset } from '../../torture/faults/network-partitions.ts'
import { pause } from '../../torture/faults/pauses.ts'
import { syncError } from '../../torture/faults/sync-errors.ts'
import type { RoundReport } from '../../torture/round.ts'
import { RoundRunner } from '../../torture/round-runner.ts'

// Runs one short round of `npm run torture` for each kind of fault.

const TORTURE = fileURLToPath(new URL('../../torture/run.ts', import.meta.url))
/** Long enough for an election. */
const FAULT_MS_MAX = 2_500

const random = seededRandom('short')
const reports: RoundReport[] = []
/** The injected faults, for failure messages. */
const faultLog: string[] = []
let sandbox: Sandbox
let runner: RoundRunner | undefined

beforeAll(async () => {
  sandbox = new Sandbox()
  if (Proxies.skipReason !== undefined) return
  const topology = { nodes: 3, replicas: 3, partitions: 4 }
  const log = (message: string): void => void faultLog.push(message)
  const options = { name: 'torture', topology, usesNamespaces: false, msMax: FAULT_MS_MAX, log }
  runner = await RoundRunner.open(sandbox, options)
})
afterAll(async () => {
  await runner?.close()
  await sandbox[Symbol.asyncDispose]()
})

const FAULTS: readonly Fault[] = [
  killMajority,
  killAll,
  stop,
  pause,
  isolate,
  oneWay,
  reset,
  syncError,
  corruptFile,
  restoreOldData,
  addAndRemoveNode
]

for (const fault of FAULTS) {
  test(`the history has no anomaly under the fault ${fault.name}`, async (context) => {
    const skipReason = Proxies.skipReason ?? (runner && fault.skipReason(runner.cluster))
    if (runner === undefined || skipReason !== undefined) {
      context.skip(skipReason)
      return
    }
    const report = await runner.run(fault.name, fault, random.fork(fault.name))
    reports.push(report)
    expect(report.anomalies, faultLog.join('\n')).toEqual([])
    expect(report.injections).toBeGreaterThan(0)
    expect(report.counts.ok).toBeGreaterThan(100)
  })
}

test('writes acknowledged in any round survive all later rounds', async (context) => {
  if (runner === undefined) context.skip(Proxies.skipReason)
  expect(reports.flatMap(({ acknowledged }) => acknowledged).length).toBeGreaterThan(100)
  expect(await runner?.findLostWrites(reports)).toEqual([])
})

/** Collects the output until it matches `until` or the process exits. */
async function readOutput(child: ChildProcess, until: RegExp): Promise<string> {
  let text = ''
  const found = new Promise<void>((resolve) => {
    child.stdout?.on('data', (chunk: Buffer) => {
      text += chunk.toString()
      if (until.test(text)) resolve()
    })
  })
  await Promise.race([found, once(child, 'close')])
  return text
}

/** Returns the ids of the processes whose command line contains `text`. */
function processesWith(text: string): number[] {
  return readdirSync('/proc')
    .map(Number)
    .filter((pid) => pid > 0)
    .filter((pid) => {
      const file = `/proc/${pid}/cmdline`
      return existsSync(file) && readFileSync(file, 'latin1').includes(text)
    })
}

test('an interrupted torture run leaves no processes or files', async (context) => {
  if (Proxies.skipReason !== undefined) context.skip(Proxies.skipReason)
  const parent = mkdtempSync(join(tmpdir(), 'keymesh-torture-test-'))
  const args = ['--no-warnings', TORTURE, '--nodes', '3', '--only', 'pause', '--dir', parent]
  const child = spawn(process.execPath, args, { stdio: ['ignore', 'pipe', 'inherit'] })
  context.onTestFinished(() => void child.kill('SIGTERM'))
  const closed = once(child, 'close')
  expect(await readOutput(child, /r1 pause/)).toMatch(/c1: 3 nodes, \d+ partitions\nc1-r1 pause/)
  expect(processesWith(parent).length).toBeGreaterThanOrEqual(4)
  child.kill('SIGINT')
  expect((await closed)[0]).toBe(130)
  expect(processesWith(parent)).toEqual([])
  expect(readdirSync(parent)).toEqual([])
  rmSync(parent, { recursive: true })
})
