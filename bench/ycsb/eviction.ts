import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { fileURLToPath } from 'node:url'
import { UserError } from '../../cluster/arguments.ts'
import { versionOf } from '../rig/server.ts'
import type { SubjectNode } from './subjects.ts'

/** Evicting the pages that another process has mapped needs the capability CAP_SYS_NICE. */
export type Evicted = 'all' | 'unmapped'

export interface Eviction {
  readonly evicted: Evicted
  stop(): Promise<void>
}

const SCRIPT = fileURLToPath(new URL('evict.py', import.meta.url))

export function requireEviction(): void {
  if (versionOf('python3', ['--version']) !== undefined) return
  throw new UserError('the cold workloads need python3; install it, or choose other --workloads')
}

/** Keeps evicting the nodes' data files from the page cache. Resolves after the first pass. */
export async function startEviction(nodes: readonly SubjectNode[]): Promise<Eviction> {
  // The script ends when its input does, so it cannot outlive this process.
  const child = spawn('python3', [SCRIPT, JSON.stringify(nodes)], {
    stdio: ['pipe', 'pipe', 'inherit']
  })
  const exit = once(child, 'exit')
  const [first] = await Promise.race([once(child.stdout, 'data'), exit])
  const stop = async (): Promise<void> => {
    child.stdin.destroy()
    const [code, signal] = await exit
    if (code !== 0) throw new UserError(`${SCRIPT} exited with ${code ?? signal}`)
  }
  if (!Buffer.isBuffer(first)) await stop()
  return { evicted: String(first).startsWith('all') ? 'all' : 'unmapped', stop }
}
