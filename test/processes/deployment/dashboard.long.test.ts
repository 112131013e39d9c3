import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { copyFileSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { freePorts } from '../../../cluster/ports.ts'
import { manageChild } from '../../../cluster/sandbox.ts'
import { runCommand } from '../../support/processes/command.ts'
import { NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'

// A real Prometheus scrapes a node with the shipped configuration and a monitor's token. Every
// query of the Grafana dashboard must then have a result.

const SOURCE = 'cluster/deploy'

interface Dashboard {
  readonly panels: readonly { readonly targets: readonly { readonly expr: string }[] }[]
}

/** Returns the URL of the node, and the tokens of an admin and of a monitor. */
async function startNode(sandbox: NodeSandbox) {
  const [tokenPort] = await freePorts(1)
  const args = ['--bootstrap', '--partitions', '2', '--client-listen', `127.0.0.1:${tokenPort}`]
  const node = sandbox.start('node', args)
  const url = await node.ready(READY_MS_MAX)
  const environment = { KEYMESH_SEED: await node.listening(), KEYMESH_TIMEOUT: '30s' }
  const keymesh = async (line: string): Promise<string> => {
    const { code, stdout, stderr } = await runCommand(line.split(' '), { environment })
    expect(code, stderr).toBe(0)
    return String(stdout).trim()
  }
  const addUser = async (role: string): Promise<string> => {
    await keymesh(`role add ${role} --${role}`)
    return await keymesh(`user add ${role} --role ${role}`)
  }
  const [admin, monitor] = [await addUser('admin'), await addUser('monitor')]
  await keymesh(`backup ${join(sandbox.directory, 'backup')}`)
  await keymesh('auth enable')
  return { url, admin, monitor }
}

/** Returns the URL of its API. */
async function startPrometheus(directory: string, target: string, token: string): Promise<string> {
  const configuration = readFileSync(`${SOURCE}/prometheus.yaml`, 'utf8')
    .replace(/targets: .*/, `targets: ["${target}"]`)
    .replace('scrape_interval: 15s', 'scrape_interval: 1s')
  writeFileSync(join(directory, 'prometheus.yaml'), configuration)
  writeFileSync(join(directory, 'prometheus.token'), `${token}\n`)
  copyFileSync(`${SOURCE}/alerts.yaml`, join(directory, 'alerts.yaml'))
  const address = `127.0.0.1:${(await freePorts(1))[0]}`
  const child = spawn(
    'prometheus',
    [
      '--config.file=prometheus.yaml',
      '--storage.tsdb.path=tsdb',
      `--web.listen-address=${address}`
    ],
    { cwd: directory, stdio: ['ignore', 'ignore', 'pipe'] }
  )
  onTestFinished(async () => {
    child.kill('SIGKILL')
    await manageChild(child).exited()
  })
  let log = ''
  child.stderr.on('data', (chunk) => {
    log += chunk
  })
  await once(child, 'spawn')
  await expect.poll(() => log, { timeout: READY_MS_MAX }).toContain('Server is ready')
  return `http://${address}/api/v1`
}

test('every query of the dashboard has a result in Prometheus', async () => {
  await using sandbox = new NodeSandbox()
  const { url, admin, monitor } = await startNode(sandbox)
  const api = await startPrometheus(sandbox.directory, new URL(url).host, monitor)
  const { panels }: Dashboard = JSON.parse(readFileSync(`${SOURCE}/keymesh.grafana.json`, 'utf8'))
  const queries = panels
    .flatMap(({ targets }) => targets)
    .map(({ expr }) => expr.replaceAll('$job', 'keymesh').replaceAll('$__rate_interval', '1m'))
  expect(queries.length).toBeGreaterThan(10)

  const hasResult = async (query: string): Promise<boolean> => {
    const response = await fetch(`${api}/query?${new URLSearchParams({ query })}`)
    const { data } = (await response.json()) as { data?: { result: { value: [0, string] }[] } }
    return data?.result.some(({ value }) => Number.isFinite(Number(value[1]))) === true
  }
  const writeAndListEmpty = async (): Promise<string[]> => {
    const headers = { authorization: `Bearer ${admin}` }
    await (await fetch(`${url}/v1/kv/key`, { method: 'PUT', body: 'value', headers })).text()
    const results = await Promise.all(queries.map(hasResult))
    return queries.filter((_, i) => !results[i])
  }
  await expect.poll(writeAndListEmpty, { timeout: READY_MS_MAX, interval: 1_000 }).toEqual([])
  expect(await (await fetch(`${api}/rules`)).text()).toContain('KeyMeshNodeDown')
})
