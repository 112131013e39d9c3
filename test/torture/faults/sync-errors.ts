import { type ChildProcess, spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { setTimeout as wait } from 'node:timers/promises'
import type { Random } from '../../../src/base/platform/random.ts'
import { pick } from '../../../src/testing/simulation/draws.ts'
import type { TortureCluster } from '../cluster.ts'
import { type Fault, findBusiestNode, majority } from './fault.ts'

/** A node must exit within this time after a failed sync. */
const END_MS_MAX = 15_000

/** Makes fsync fail with EIO. The node must log the error and exit with 1. */
export const syncError: Fault = {
  name: 'sync-error',
  skipReason: () => checkStrace(),
  inject: async ({ cluster, random, log }) => {
    const victims = await pickVictims(cluster, random)
    // The sync fails either once, as on a disk that discards the failed write, or permanently.
    const when = `${1 + random.below(8)}${random.below(2) === 0 ? '+' : ''}`
    log(`sync number ${when} of a thread fails with EIO on ${victims.join(', ')}`)
    const problems = await Promise.all(victims.map((victim) => failSync(cluster, victim, when)))
    return problems.flat()
  }
}

let straceWorks: boolean | undefined

function checkStrace(): string | undefined {
  straceWorks ??=
    spawnSync('strace', ['-e', 'inject=fdatasync:error=EIO', 'true'], { stdio: 'ignore' })
      .status === 0
  return straceWorks ? undefined : 'strace is not installed or is not permitted to inject faults'
}

async function pickVictims(cluster: TortureCluster, random: Random): Promise<readonly number[]> {
  const choice = random.below(6)
  if (choice === 0) return cluster.all
  if (choice === 1) return majority(random, cluster.all)
  return choice < 4 ? [await findBusiestNode(cluster)] : [pick(random, cluster.all)]
}

async function failSync(cluster: TortureCluster, node: number, when: string): Promise<string[]> {
  const process = cluster.at(node)
  cluster.allowExit(process, 1)
  const inject = ['-e', 'trace=fdatasync,fsync']
  inject.push('-e', `inject=fdatasync,fsync:error=EIO:when=${when}`)
  const strace = spawn('strace', ['-f', '-q', '-p', String(process.pid), ...inject], {
    stdio: ['ignore', 'ignore', 'pipe']
  })
  const stderr = captureStderr(strace)
  const exitStatus = await Promise.race([
    process.exited(),
    wait(END_MS_MAX, undefined, { ref: false })
  ])
  strace.kill('SIGKILL')
  await once(strace, 'close')
  if (exitStatus === undefined) {
    await cluster.kill(node)
    // Without a majority nothing is written, so the failing sync may never happen.
    if (!stderr().includes('INJECTED')) return []
    return [`node ${node} is still running ${END_MS_MAX} ms after its disk failed`]
  }
  if (exitStatus !== 1)
    return [`node ${node} exited with ${exitStatus} after its disk failed; expected 1`]
  if (/"level":"fatal".*"node terminated"/.test(process.log)) return []
  return [`node ${node} logged no fatal error after its disk failed: ${process.log.slice(-500)}`]
}

function captureStderr(child: ChildProcess): () => string {
  let stderr = ''
  child.stderr?.on('data', (chunk: Buffer) => {
    stderr += chunk.toString()
  })
  return () => stderr
}
