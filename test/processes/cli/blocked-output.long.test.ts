import { type ChildProcess, execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { closeSync, constants, openSync, readSync } from 'node:fs'
import { join } from 'node:path'
import process from 'node:process'
import type { Readable } from 'node:stream'
import { setTimeout as wait } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { expect, onTestFinished, test } from 'vitest'
import { spawnCommand } from '../../support/processes/command.ts'
import { NodeSandbox, put, READY_MS_MAX } from '../../support/processes/harness.ts'

// A stalled or closed output pipe must not block a node, or keep a command from exiting.

const BIN = fileURLToPath(new URL('../../../bin/keymesh.js', import.meta.url))
/** At level `debug` each request logs two or more lines, so this overflows any pipe buffer. */
const PUTS = 1_500
const CONCURRENCY = 50

function killAfterTest(child: ChildProcess): ChildProcess {
  onTestFinished(() => void child.kill('SIGKILL'))
  return child
}

/** Starts a node with `errors` as its standard error. */
function startNode(sandbox: NodeSandbox, name: string, errors: number | 'pipe'): ChildProcess {
  const own = ['--data', join(sandbox.directory, name), '--listen', '/ip4/127.0.0.1/tcp/0']
  const alone = ['--bootstrap', '--partitions', '4', '--replicas', '1', '--log-level', 'debug']
  const args = [BIN, 'start', ...own, '--http', '127.0.0.1:0', ...alone]
  return killAfterTest(spawn(process.execPath, args, { stdio: ['ignore', 'pipe', errors] }))
}

async function readyUrl({ stdout }: ChildProcess): Promise<string> {
  let text = ''
  for await (const chunk of stdout ?? []) {
    text += String(chunk)
    const url = /ready: http=(\S+)/.exec(text)?.[1]
    if (url !== undefined) return url
  }
  throw new Error(`the node exited before it was ready: ${text}`)
}

async function linesDropped(url: string): Promise<number> {
  const text = await (await fetch(`${url}/metrics`)).text()
  return Number(/^keymesh_log_lines_dropped_total (\d+)$/m.exec(text)?.[1])
}

async function putMany(url: string): Promise<void> {
  for (let i = 0; i < PUTS; i += CONCURRENCY) {
    const answers = Array.from({ length: CONCURRENCY }, (_, j) => put(url, `key-${i + j}`, 'value'))
    for (const { status } of await Promise.all(answers)) expect(status).toBe(200)
  }
}

/** Reads from `pipe` until no data has arrived for 500 ms. */
async function readAll(pipe: number): Promise<string> {
  const bytes = new Uint8Array(65_536)
  let text = ''
  for (let idle = 0; idle < 10;) {
    try {
      text += new TextDecoder().decode(bytes.subarray(0, readSync(pipe, bytes)))
      idle = 0
    } catch (error) {
      if (!(error instanceof Error && 'code' in error && error.code === 'EAGAIN')) throw error
      idle++
      await wait(50)
    }
  }
  return text
}

test('a node serves and stops although its log pipe is not read', async () => {
  await using sandbox = new NodeSandbox()
  const pipe = join(sandbox.directory, 'log')
  execFileSync('mkfifo', [pipe])
  const reader = openSync(pipe, constants.O_RDWR | constants.O_NONBLOCK)
  const errors = openSync(pipe, constants.O_WRONLY)
  const node = startNode(sandbox, 'node', errors)
  closeSync(errors)
  const url = await readyUrl(node)
  await putMany(url)
  const dropped = await linesDropped(url)
  expect(dropped).toBeGreaterThan(0)

  // When reading resumes, the node writes the buffered lines and the number of dropped lines.
  const lines = (await readAll(reader)).trim().split('\n')
  const parsed = lines.map((line) => JSON.parse(line) as { msg: string; lines?: number })
  const reported = parsed.filter(({ msg }) => msg === 'log lines were dropped')
  const sum = reported.reduce((total, { lines: count = 0 }) => total + count, 0)
  expect(sum).toBe(await linesDropped(url))

  await putMany(url)
  node.kill('SIGTERM')
  expect(await once(node, 'exit')).toEqual([0, null])
  closeSync(reader)
})

test('a node serves and stops although its log socket is not read', async () => {
  await using sandbox = new NodeSandbox()
  const node = startNode(sandbox, 'node', 'pipe')
  const url = await readyUrl(node)
  await putMany(url)
  expect(await linesDropped(url)).toBeGreaterThan(0)
  node.stderr?.destroy()
  await putMany(url)
  node.kill('SIGTERM')
  expect(await once(node, 'exit')).toEqual([0, null])
})

test('a slow reader still receives the error with which a node exits', async () => {
  await using sandbox = new NodeSandbox()
  const full = join(sandbox.directory, 'full')
  execFileSync('mkfifo', [full])
  const reader = openSync(full, constants.O_RDWR | constants.O_NONBLOCK)
  execFileSync('sh', ['-c', `head -c 65536 /dev/zero | tr '\\0' '\\n' > ${full}`])
  const errors = openSync(full, constants.O_WRONLY)
  const node = spawn(process.execPath, [BIN, 'start', '--partitions', '3'], {
    stdio: ['ignore', 'ignore', errors]
  })
  closeSync(errors)
  const ended = once(node, 'exit')
  // The test cannot observe when the node starts to wait for the reader.
  let text = ''
  while (!text.includes('power of two')) text += await readAll(reader)
  expect(await ended).toEqual([2, null])
  closeSync(reader)
})

test('a command with a blocked output exits on the first signal', async () => {
  await using sandbox = new NodeSandbox()
  const node = sandbox.start('node', ['--bootstrap', '--partitions', '4'])
  const url = await node.ready(READY_MS_MAX)
  const environment = { KEYMESH_SEED: await node.listening() }
  const watch = killAfterTest(spawnCommand(['watch', '--prefix', '', '--json'], { environment }))
  const output = watch.stdout as Readable
  await once(output, 'readable')
  const value = 'x'.repeat(100_000)
  for (let i = 0; i < 20; i++) await put(url, `key-${i}`, value)
  // This process stops reading here, and the remaining output exceeds the pipe buffer.
  await expect.poll(() => output.readableLength).toBeGreaterThan(output.readableHighWaterMark / 2)
  watch.kill('SIGTERM')
  expect(await once(watch, 'exit')).toEqual([143, null])
})
