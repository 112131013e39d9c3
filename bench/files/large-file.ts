import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { createHash } from 'node:crypto'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import process from 'node:process'
import { pipeline } from 'node:stream/promises'
import { fileURLToPath } from 'node:url'
import { memoryLauncher } from '../../cluster/memory-launcher.ts'
import { NodeProcess } from '../../cluster/nodes.ts'
import { manageChild, type Sandbox } from '../../cluster/sandbox.ts'
import { digits, whole } from '../rig/figures.ts'
import { CURRENT_BUILD } from '../rig/keymesh.ts'
import { markdown } from '../rig/markdown.ts'
import { MB, randomContent } from './content.ts'

const READY_MS_MAX = 60_000
const SAMPLE_MS = 50
const NODE_FLAGS = '--bootstrap --replicas 1 --listen 127.0.0.1:0 --http off'.split(' ')

/**
 * Pipes a file through `keymesh files put` and `get`, and compares its SHA-256. The kernel refuses
 * each process more than `memory` bytes of private writable memory (RLIMIT_DATA).
 */
export async function transferLargeFile(sandbox: Sandbox, size: number, memory: number) {
  const data = join(sandbox.directory, 'node')
  const launcher = memoryLauncher(memory)
  const node = new NodeProcess(['--data', data, ...NODE_FLAGS], `${data}.log`, { launcher })
  sandbox.add(node)
  await node.ready(READY_MS_MAX)
  const keymesh = [...launcher.slice(1), process.execPath, fileURLToPath(CURRENT_BUILD.program)]
  const seed = ['--seed', await node.listening()]

  const run = async (args: readonly string[], input: Iterable<Buffer>) => {
    const startedAt = performance.now()
    const command = [...keymesh, 'files', ...args, ...seed]
    const child = spawn('prlimit', command, { stdio: ['pipe', 'pipe', 'inherit'] })
    sandbox.add(manageChild(child))
    const peaks = { command: 0, node: 0 }
    const sampler = setInterval(() => {
      if (node.exitStatus !== undefined) child.kill()
      else peaks.node = Math.max(peaks.node, anonymousMiB(node.pid))
      peaks.command = Math.max(peaks.command, anonymousMiB(child.pid ?? 0))
    }, SAMPLE_MS)
    child.once('exit', () => clearInterval(sampler))
    const output = createHash('sha256')
    child.stdout.on('data', (piece) => output.update(piece))
    await Promise.allSettled([once(child, 'close'), pipeline(input, child.stdin)])
    assert.equal(node.exitStatus, undefined, `the node has exited:\n${node.log}`)
    assert.equal(child.exitCode, 0, `keymesh files ${args[0]} has failed`)
    const speed = digits(size / MB / ((performance.now() - startedAt) / 1_000))
    const name = `\`keymesh files ${args[0]}\``
    return { output, row: [name, whole(size / MB), speed, whole(peaks.command), whole(peaks.node)] }
  }

  const sent = createHash('sha256')
  function* content(): Generator<Buffer> {
    for (const piece of randomContent(size)) {
      sent.update(piece)
      yield piece
    }
  }
  const [put, get] = [await run(['put', '-', 'large'], content()), await run(['get', 'large'], [])]
  assert.equal(get.output.digest('hex'), sent.digest('hex'), 'the content has changed')
  return markdown(['command', 'MB', 'MB/s', 'its peak MiB', "node's peak MiB"], [put.row, get.row])
}

/** Excludes LevelDB's mapped files, which the system can reclaim. */
function anonymousMiB(pid: number): number {
  const [, kib = 0] = /^RssAnon:\s*(\d+)/m.exec(readFileSync(`/proc/${pid}/status`, 'utf8')) ?? []
  return Number(kib) / 1_024
}
