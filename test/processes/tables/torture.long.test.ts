import { spawn } from 'node:child_process'
import { once } from 'node:events'
import process from 'node:process'
import { createInterface } from 'node:readline'
import { expect, onTestFinished, test } from 'vitest'
import { connect } from '../../../src/client/connect.ts'
import { NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'
import { audit, createBank, openBank, range } from '../../support/tables/bank.ts'

const ROUNDS = Number(process.env.TABLES_ROUNDS ?? 3)

function startWorker(seeds: readonly string[], acknowledged: string[]) {
  const args = ['--no-warnings', `${import.meta.dirname}/worker.ts`, ...seeds]
  const child = spawn(process.execPath, args, { stdio: ['pipe', 'pipe', 'inherit'] })
  const closed = once(child, 'close')
  onTestFinished(() => void child.kill('SIGKILL'))
  let counts = { transfers: 0, indexes: 0 }
  createInterface(child.stdout).on('line', (line) => {
    counts[line === 'index' ? 'indexes' : 'transfers']++
    if (line !== 'index') acknowledged.push(line)
  })
  return {
    async progress(): Promise<void> {
      counts = { transfers: 0, indexes: 0 }
      const isDone = () =>
        child.exitCode !== null || (counts.transfers >= 10 && counts.indexes >= 2)
      await expect.poll(isDone, { timeout: READY_MS_MAX }).toBe(true)
      expect(child.exitCode).toBeNull()
    },
    async kill(): Promise<void> {
      child.kill('SIGKILL')
      expect(await closed).toEqual([null, 'SIGKILL'])
    }
  }
}

test('indexes equal a recount after writers, builders and nodes were killed', {
  timeout: ROUNDS * 80_000
}, async () => {
  await using sandbox = new NodeSandbox()
  const cluster = await sandbox.cluster({ partitions: 8 }).start()
  const seeds = () => Promise.all(cluster.nodes.map((node) => node.listening()))
  const open = async () => await connect({ seeds: await seeds(), timeout: 30_000 })
  {
    await using kv = await open()
    await createBank(kv)
  }
  const acknowledged: string[] = []
  let older = startWorker(await seeds(), acknowledged)
  for (const round of range(ROUNDS)) {
    const newer = startWorker(await seeds(), acknowledged)
    await Promise.all([older.progress(), newer.progress()])
    await Promise.all([cluster.kill(round % 3), older.kill()])
    await newer.progress()
    await cluster.restart(round % 3)
    older = newer
  }
  // Killing all nodes also ensures that no request of a worker takes effect during the recount.
  await Promise.all([older.kill(), ...range(3).map((i) => cluster.kill(i))])
  await cluster.restartExited()
  await using kv = await open()
  await audit(kv, await openBank(kv), acknowledged)
})
