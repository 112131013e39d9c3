import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import process from 'node:process'
import { fileURLToPath } from 'node:url'
import { expect, onTestFinished, test } from 'vitest'
import { get, NodeSandbox, put } from '../../support/processes/harness.ts'

// Tests the program behind `npm run cluster`.

const LOCAL = fileURLToPath(new URL('../../../cluster/local/main.ts', import.meta.url))
const PORTS = ['--http-port', '0', '--p2p-port', '0']

function local(...args: readonly string[]): ChildProcess {
  return spawn(process.execPath, ['--no-warnings', LOCAL, ...args], { stdio: 'pipe' })
}

/** Collects the output until it matches `until` or the process exits. */
async function output(child: ChildProcess, until?: RegExp): Promise<string> {
  let text = ''
  const closed = once(child, 'close')
  const found = new Promise<void>((resolve) => {
    const take = (chunk: Buffer): void => {
      text += chunk.toString()
      if (until?.test(text)) resolve()
    }
    child.stdout?.on('data', take)
    child.stderr?.on('data', take)
  })
  await Promise.race([found, closed])
  return text
}

function isAlive(pid: number): boolean {
  try {
    return process.kill(pid, 0)
  } catch {
    // There is no such process, or it is another user's.
    return false
  }
}

test('the cluster serves, stops with its parent, and keeps its topology', async () => {
  await using sandbox = new NodeSandbox()
  const topology = ['--nodes', '3', '--partitions', '8', '--data', sandbox.directory, ...PORTS]
  const first = local(...topology)
  const text = await output(first, /^ready: 3 nodes$/m)
  expect(text).toMatch(/ready: 3 nodes\n$/)
  expect(text).toMatch(/curl .*\n +node .*connect.*\n +npx autocannon/)
  const urls = [...text.matchAll(/node \d +(http:\S+)/g)].map((match) => match[1] as string)
  const pids = [...text.matchAll(/pid (\d+)/g)].map((match) => Number(match[1]))
  expect([urls.length, pids.length]).toEqual([3, 3])
  expect((await put(urls[0] as string, 'kept', 'value')).status).toBe(200)
  first.kill('SIGKILL')
  await expect.poll(() => pids.some(isAlive), { timeout: 20_000 }).toBe(false)

  const other = local('--nodes', '5', '--data', sandbox.directory, ...PORTS)
  expect(await output(other)).toMatch(/^.* holds a cluster with --nodes 3: .*\n$/)
  expect(other.exitCode).toBe(2)

  const detached = local('--data', sandbox.directory, '--detach', ...PORTS)
  const again = await output(detached)
  expect(again).toMatch(/ready: 3 nodes\n$/)
  const url = /node 3 +(http:\S+)/.exec(again)?.[1] ?? ''
  expect(await get(url, 'kept')).toEqual({ status: 200, text: 'value' })
  expect(await output(local('--stop', '--data', sandbox.directory))).toBe('stopped\n')
  await expect(get(url, 'kept')).rejects.toThrow()
})

test('the cluster starts without a node that was removed', { timeout: 180_000 }, async () => {
  await using sandbox = new NodeSandbox()
  const args = ['--replicas', '2', '--partitions', '2', '--data', sandbox.directory, ...PORTS]
  const first = local(...args)
  onTestFinished(() => void first.kill())
  const url = /node 1 +(http:\S+)/.exec(await output(first, /^ready/m))?.[1] ?? ''
  await put(url, 'kept', 'value')
  const { node } = (await (await fetch(`${url}/v1/whoami`)).json()) as { node: string }
  const exited = output(first, /node 1 exited/)
  expect((await fetch(`${url}/v1/cluster/nodes/${node}`, { method: 'DELETE' })).ok).toBe(true)
  await exited
  first.kill()
  await once(first, 'exit')

  const second = local(...args)
  onTestFinished(() => void second.kill())
  const text = await output(second, /^ready/m)
  expect(text).toMatch(/^node 1 in \S+node-1 does not start: .* was removed.*ready: 2 nodes\n$/s)
  const third = /node 3 +(http:\S+)/.exec(text)?.[1] ?? ''
  expect(await get(third, 'kept')).toEqual({ status: 200, text: 'value' })
  second.kill()
  await once(second, 'exit')
})

test('Ctrl-C during startup stops the cluster silently', async () => {
  await using sandbox = new NodeSandbox()
  // A terminal sends SIGINT to all processes of the group.
  const child = spawn(
    process.execPath,
    ['--no-warnings', LOCAL, '--data', sandbox.directory, ...PORTS],
    { stdio: 'pipe', detached: true }
  )
  const text = output(child)
  const log = join(sandbox.directory, 'node-2.log')
  await expect.poll(() => existsSync(log), { interval: 5, timeout: 60_000 }).toBe(true)
  process.kill(-(child.pid ?? 0), 'SIGINT')
  expect(await text).toBe('')
  expect(child.exitCode).toBe(0)
})

test('invalid options are rejected before anything is written', async () => {
  await using sandbox = new NodeSandbox()
  const data = join(sandbox.directory, 'data')
  const refused: readonly (readonly [args: string[], line: RegExp])[] = [
    [['--partitions', '3'], /^partitions: must be a power of two, not 3\n$/],
    [['--nodes', '0'], /^nodes: must be an integer from 1 to 100, not 0\n$/],
    [['--replicas', '99'], /^replicas: must be a whole number from 1 to 9, not 99\n$/],
    [['--http-port', '70000'], /^--http-port .* 65535; got 70000\n$/],
    [['--detach', '--partitions', '3'], /^partitions: /],
    [['--nonsense'], /--nonsense/],
    [['--data', '/proc/keymesh'], /^--data: cannot create \/proc\/keymesh: .*\n$/]
  ]
  for (const [args, line] of refused) {
    const child = local('--data', data, ...PORTS, ...args)
    expect(await output(child)).toMatch(line)
    expect(child.exitCode).toBe(2)
    expect(existsSync(data)).toBe(false)
  }
})

test('the error for a damaged file includes its path', async () => {
  await using sandbox = new NodeSandbox()
  const data = sandbox.directory
  for (const name of ['cluster.json', 'running.json']) {
    const file = join(data, name)
    for (const content of ['{"nodes":', '7', '{}']) {
      writeFileSync(file, content)
      const child = local('--data', data, ...PORTS)
      expect(await output(child)).toMatch(new RegExp(`^${file} is damaged: .*\n$`))
      expect(child.exitCode).toBe(2)
    }
    rmSync(file)
  }
})
